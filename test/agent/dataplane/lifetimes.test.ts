/** A flow lives as long as its rule says, in whatever state it is quiet. */
import { describe, expect, it } from "vitest";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { tcp, udp } from "../../packet/packet-kit.js";
import { DIP, dipItem, endpointItem, HOST, muxItem, outboundItem, rangeItem, SMALL_LAYOUT, VIP } from "./agent-kit.js";
import { EitherHost, FAMILIES } from "./either-family.js";

const CLIENT = "198.51.100.7:40000";
const INSIDE = "10.0.0.9:40000";
const INTERNAL_VIP = "10.200.0.11";
const SERVER = "192.0.2.99:443";
const SITE: readonly HostItem[] = [dipItem(1), muxItem(), { kind: "internal", prefix: "10.0.0.0/8" }];
const withFields = (item: HostItem, fields: object): HostItem => ({ ...item, ...fields });
const numbers = (sequence: number, acknowledgement: number) => ({ sequence, acknowledgement });

describe.each(FAMILIES)("over IPv%i", (family) => {
  describe("a late answer to a datagram", () => {
    const asked = (vip: string, client: string, fields: object = {}): EitherHost => {
      const host = new EitherHost(family, [...SITE, withFields(endpointItem(4_000, 4_001, 1, vip, 17), fields)]);
      host.fromMux(udp(client, `${vip}:4000`));
      return host;
    };

    it.each([
      { vip: VIP, client: CLIENT, seconds: 110, fields: {} },
      { vip: INTERNAL_VIP, client: INSIDE, seconds: 40, fields: {} },
      { vip: INTERNAL_VIP, client: INSIDE, seconds: 590, fields: { idleSeconds: 600 } },
    ])("comes from $vip after $seconds s", ({ vip, client, seconds, fields }) => {
      const host = asked(vip, client, fields);
      host.pass(seconds);
      expect(host.fromBackend(udp(`${DIP}:4001`, client))).toEqual([`${vip}:4000 > ${client}`]);
    });

    it("may come from a floating VIP", () => {
      const host = asked(VIP, CLIENT, { floating: true, dipPort: 4_000 });
      host.pass(100);
      expect(host.fromBackend(udp(`${VIP}:4000`, CLIENT))).toEqual([`${VIP}:4000 > ${CLIENT}`]);
    });

    it("comes from the VIP after a restart of the agent, too", () => {
      const host = asked(INTERNAL_VIP, INSIDE);
      host.restart(true);
      host.pass(40);
      expect(host.fromBackend(udp(`${DIP}:4001`, INSIDE))).toEqual([`${INTERNAL_VIP}:4000 > ${INSIDE}`]);
    });

    it("is not awaited beyond the idle time", () => {
      const host = asked(VIP, CLIENT, { idleSeconds: 60 });
      host.pass(61);
      expect(host.bench.agent.endedFlows(2)).toMatchObject([{ end: "no answer to the first packet" }]);
    });

    it("to the second of two DNS queries from one port arrives", () => {
      const host = new EitherHost(family, [...HOST, rangeItem(1_290, 1, 17)]);
      const [sent] = host.fromBackend(udp(`${DIP}:5000`, "192.0.2.99:53"));
      host.fromBackend(udp(`${DIP}:5000`, "192.0.2.99:53"));
      const answer = udp("192.0.2.99:53", sent!.split(" ")[0]!);
      host.fromMux(answer);
      host.pass(30);
      expect(host.fromMux(answer)).toEqual([`192.0.2.99:53 > ${DIP}:5000`]);
      host.pass(11);
      expect(host.flowCount).toBe(0);
    });
  });

  describe("a half-closed connection", () => {
    /** The backend has opened it by SNAT. It has sent up to 101, and the server up to 5001. */
    function opened(tcpIdleSeconds: number): { readonly host: EitherHost; readonly outside: string } {
      const host = new EitherHost(family, [...SITE, withFields(outboundItem(), { tcpIdleSeconds }), rangeItem(1_290)]);
      const outside = host.fromBackend(tcp(`${DIP}:5000`, SERVER, "S", { sequence: 100 }))[0]!.split(" ")[0]!;
      host.fromMux(tcp(SERVER, outside, "SA", numbers(5_000, 101)));
      host.fromBackend(tcp(`${DIP}:5000`, SERVER, "A", numbers(101, 5_001)));
      return { host, outside };
    }

    function closedByBackend(tcpIdleSeconds: number): ReturnType<typeof opened> {
      const { host, outside } = opened(tcpIdleSeconds);
      host.fromBackend(tcp(`${DIP}:5000`, SERVER, "FA", numbers(101, 5_001)));
      host.fromMux(tcp(SERVER, outside, "A", numbers(5_001, 102)));
      return { host, outside };
    }

    it.each([false, true])("gets its answer just before its idle time is over (restart: %s)", (restarts) => {
      const { host, outside } = closedByBackend(3_600);
      if (restarts) host.restart(true);
      host.pass(3_590);
      expect(host.fromMux(tcp(SERVER, outside, "PA", numbers(5_001, 102)))).toEqual([`${SERVER} > ${DIP}:5000 PA`]);
    });

    it("of a client gets the late answer of the backend from an internal VIP", () => {
      const host = new EitherHost(family, [...SITE, endpointItem(80, 8_080, 1, INTERNAL_VIP)]);
      host.fromMux(tcp(INSIDE, `${INTERNAL_VIP}:80`, "S", { sequence: 100 }));
      host.fromBackend(tcp(`${DIP}:8080`, INSIDE, "SA", numbers(5_000, 101)));
      host.fromMux(tcp(INSIDE, `${INTERNAL_VIP}:80`, "FA", numbers(101, 5_001)));
      host.fromBackend(tcp(`${DIP}:8080`, INSIDE, "A", numbers(5_001, 102)));
      host.pass(1_000);
      const answer = tcp(`${DIP}:8080`, INSIDE, "PA", numbers(5_001, 102));
      expect(host.fromBackend(answer)).toEqual([`${INTERNAL_VIP}:80 > ${INSIDE} PA`]);
    });

    it.each([60, 600])("is reset at both ends after an idle time of %i s, also if its backend lives", (seconds) => {
      const { host, outside } = closedByBackend(seconds);
      if (host.pass(seconds - 1).length > 0) host.fromBackend(tcp(`${DIP}:5000`, SERVER, "A", numbers(102, 5_001)));
      expect(host.pass(2)).toEqual([`${SERVER} > ${DIP}:5000 R`, `${outside} > ${SERVER} R`]);
      expect(host.bench.agent.endedFlows(2)).toMatchObject([{ end: "one side closed, the other never did" }]);
    });

    it("frees its port after four minutes if the backend has given it up", () => {
      const { host } = closedByBackend(3_600);
      expect(host.pass(241)).toEqual([`${SERVER} > ${DIP}:5000 A`]);
      host.fromBackend(tcp(`${DIP}:5000`, SERVER, "R", { sequence: 102 }));
      host.pass(17);
      expect(host.flowCount).toBe(0);
    });

    it("does not end by a forged FIN", () => {
      const { host, outside } = closedByBackend(3_600);
      host.fromMux(tcp(SERVER, outside, "FA", numbers(77, 102)));
      host.fromBackend(tcp(`${DIP}:5000`, SERVER, "A", numbers(102, 5_001)));
      host.pass(1_000);
      expect(host.fromMux(tcp(SERVER, outside, "PA", numbers(5_001, 102)))).toEqual([`${SERVER} > ${DIP}:5000 PA`]);
    });

    it("that only a forged FIN has closed is asked like an open one", () => {
      const { host, outside } = opened(600);
      host.fromMux(tcp(SERVER, outside, "FA", numbers(77, 101)));
      expect(host.pass(601)).toEqual([`${SERVER} > ${DIP}:5000 A`, `${SERVER} > ${DIP}:5000 A`]);
      host.fromBackend(tcp(`${DIP}:5000`, SERVER, "A", numbers(101, 5_001)));
      host.pass(100);
      expect(host.flowCount).toBe(1);
    });
  });
});

it("no idle time is cut short, however many different ones a host has", () => {
  const host = new EitherHost(4, SITE);
  for (let rule = 1; rule <= 60; rule++) {
    const item = withFields(endpointItem(4_000, 4_000, 1, VIP, 17), { idleSeconds: 130 + rule });
    host.bench.change({ op: "upsert", item });
    host.fromMux(udp(`198.51.100.7:${rule}`, `${VIP}:4000`));
  }
  host.pass(189);
  expect(host.fromBackend(udp(`${DIP}:4000`, "198.51.100.7:60"))).toEqual([`${VIP}:4000 > 198.51.100.7:60`]);
});

it.each([
  { what: "datagrams", packet: (client: string) => udp(client, `${VIP}:53`) },
  { what: "FINs", packet: (client: string) => tcp(client, `${VIP}:80`, "FA") },
])("a long flood of $what leaves a quarter of the table to real flows", ({ packet }) => {
  const host = new EitherHost(4, HOST);
  for (let second = 0; second < 120; second++) {
    for (let port = 1; port <= 50; port++) host.fromMux(packet(`198.51.100.${second}:${port}`));
    host.pass(1);
    expect(host.flowCount).toBeLessThanOrEqual(0.75 * SMALL_LAYOUT.flows);
  }
});

it("a flood of datagrams that the backend answers leaves room for real flows, which keep their idle time", () => {
  const host = new EitherHost(4, HOST);
  const ask = (client: string): void => {
    host.fromMux(udp(client, `${VIP}:53`));
    host.fromBackend(udp(`${DIP}:53`, client));
  };
  for (let second = 0; second < 60; second++) {
    for (let port = 2_001; port <= 2_100; port++) ask(`198.51.100.${second}:${port}`);
    if (second === 30) for (let times = 0; times < 2; times++) ask("192.0.2.7:5000");
    host.pass(1);
    expect(host.flowCount).toBeLessThanOrEqual(0.875 * SMALL_LAYOUT.flows);
  }
  expect(host.fromBackend(udp(`${DIP}:53`, "192.0.2.7:5000"))).toEqual([`${VIP}:53 > 192.0.2.7:5000`]);
});
