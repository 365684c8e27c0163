// Special rules: a VIP held by the backend itself, a VIP that leads back to its initiator, all ports, several outbound
// VIPs.
import { describe, expect, it } from "vitest";
import type { IpAddress } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { read, tcp, udp } from "../../packet/packet-kit.js";
import {
  AgentBench,
  DIP,
  dipItem,
  endpointItem,
  HOST,
  outboundItem,
  rangeItem,
  type Sent,
  upsert,
  VIP,
} from "./agent-kit.js";

const CLIENT = "198.51.100.7:40000";

describe("floating IP", () => {
  const floating: HostItem = { ...endpointItem(80, 80), floating: true } as HostItem;

  it("keeps the VIP as destination, and the reply's source is the VIP", () => {
    const bench = new AgentBench([...HOST, floating]);
    expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S")).toBackend.map(read)).toMatchObject([
      { flow: `${CLIENT} > ${VIP}:80` },
    ]);
    expect(bench.fromBackend(tcp(`${VIP}:80`, CLIENT, "SA")).toWire.map(read)).toMatchObject([
      { flow: `${VIP}:80 > ${CLIENT}` },
    ]);
  });

  it("continues after a restart, starts no flow from the VIP, and applies only to this VIP and backend", () => {
    const bench = new AgentBench([...HOST, floating]);
    expect(bench.fromBackend(tcp(`${VIP}:80`, CLIENT, "A")).toWire.map(read)).toMatchObject([
      { flow: `${VIP}:80 > ${CLIENT}` },
    ]);
    bench.fromBackend(tcp(`${VIP}:5000`, "192.0.2.99:443", "S"));
    bench.fromBackend(tcp("203.0.113.11:80", CLIENT, "A"));
    expect(bench.drops()).toEqual({ foreign_source: 2 });
    bench.change(upsert(endpointItem(80, 8_080)));
    bench.fromBackend(tcp(`${VIP}:81`, CLIENT, "A"));
    expect(bench.drops()).toEqual({ foreign_source: 3 });
  });
});

describe("a VIP that leads back to the backend that called it", () => {
  it("works: the backend sees a link-local address as the other end, which never reaches the wire", () => {
    const bench = new AgentBench();
    const there = bench.fromMux(tcp(`${DIP}:5000`, `${VIP}:80`, "S"));
    expect(there.toBackend.map(read)).toMatchObject([{ flow: `169.254.100.2:5000 > ${DIP}:8080`, flags: "S" }]);
    const back = bench.fromBackend(tcp(`${DIP}:8080`, "169.254.100.2:5000", "SA"));
    expect(back.toBackend.map(read)).toMatchObject([{ flow: `${VIP}:80 > ${DIP}:5000`, flags: "SA" }]);
    expect([...there.toWire, ...back.toWire]).toEqual([]);
    expect(bench.fromMux(tcp(`${DIP}:5000`, `${VIP}:80`, "A")).toBackend.map(read)).toMatchObject([{ flags: "A" }]);
  });

  it("is dropped and counted if the rule says so: of 200 connections over two members, those to itself", () => {
    const bench = new AgentBench();
    bench.change(upsert({ ...endpointItem(80, 8_080), hairpin: "drop" } as HostItem));
    for (let port = 5_000; port < 5_100; port++) {
      expect(bench.fromMux(tcp(`${DIP}:${port}`, `${VIP}:80`, "S")).toBackend).toEqual([]);
      expect(bench.fromMux(tcp(`10.0.0.9:${port}`, `${VIP}:80`, "S")).toBackend).toHaveLength(1);
    }
    expect(bench.drops()).toEqual({ hairpin: 100 });
  });

  it("does not block other uses of the reserved addresses", () => {
    const bench = new AgentBench();
    bench.fromMux(tcp("169.254.100.2:5000", `${VIP}:80`, "S"));
    bench.fromBackend(tcp("169.254.100.2:5000", "192.0.2.1:80", "S"));
    bench.fromBackend(tcp(`${DIP}:8080`, "169.254.100.2:1", "A"));
    expect(bench.drops()).toEqual({ reserved_address: 1, foreign_source: 1, no_flow: 1 });
  });
});

describe("the same on a server, whose services may admit only their own network", () => {
  const NEIGHBOUR = "10.0.0.0";
  const flows = ({ toBackend }: Sent) => toBackend.map((packet) => read(packet).flow);
  const onServer = (bench = new AgentBench()): AgentBench => {
    bench.agent.setNeighbourSources(new Map([[DIP as IpAddress, NEIGHBOUR as IpAddress]]));
    return bench;
  };

  it.each([
    [40_000, 40_000],
    [700, 700],
    [5_000, 21_384], // health checks use the former
  ])("the initiator's port %i comes from the network's address and port %i", (port, seen) => {
    const bench = onServer();
    const [initiator, source] = [`${DIP}:${port}`, `${NEIGHBOUR}:${seen}`];
    expect(flows(bench.fromMux(tcp(initiator, `${VIP}:80`, "S")))).toEqual([`${source} > ${DIP}:8080`]);
    expect(flows(bench.fromBackend(tcp(`${DIP}:8080`, source, "SA")))).toEqual([`${VIP}:80 > ${initiator}`]);
    expect(flows(bench.fromMux(udp(initiator, `${VIP}:53`)))).toEqual([`${source} > ${DIP}:53`]);
    expect(flows(bench.fromBackend(udp(`${DIP}:53`, source)))).toEqual([`${VIP}:53 > ${initiator}`]);
  });

  it("the answer to a health check from the initiator's port does not reach the initiator", () => {
    const bench = onServer();
    bench.fromMux(tcp(`${DIP}:5000`, `${VIP}:80`, "S"));
    expect(bench.fromBackend(tcp(`${DIP}:8080`, `${NEIGHBOUR}:5000`, "SA"))).toEqual({ toBackend: [], toWire: [] });
    expect(bench.drops()).toEqual({});
  });

  it("a connection that has begun with the link-local source keeps it", () => {
    const bench = new AgentBench();
    bench.fromMux(tcp(`${DIP}:5000`, `${VIP}:80`, "S"));
    const next = onServer(bench).fromMux(tcp(`${DIP}:5000`, `${VIP}:80`, "A"));
    expect(flows(next)).toEqual([`169.254.100.2:5000 > ${DIP}:8080`]);
  });
});

describe("a rule for all ports", () => {
  it("keeps the port, and has lower precedence than rules for single ports", () => {
    const bench = new AgentBench([...HOST, endpointItem(0, 0)]);
    for (const [port, dipPort] of [
      [80, 8_080],
      [1, 1],
      [65_535, 65_535],
    ]) {
      expect(bench.fromMux(tcp(CLIENT, `${VIP}:${port}`, "S")).toBackend.map(read)).toMatchObject([
        { flow: `${CLIENT} > ${DIP}:${dipPort}` },
      ]);
      expect(bench.fromBackend(tcp(`${DIP}:${dipPort}`, CLIENT, "SA")).toWire.map(read)).toMatchObject([
        { flow: `${VIP}:${port} > ${CLIENT}` },
      ]);
    }
    expect(
      new AgentBench([...HOST, endpointItem(0, 0)]).fromBackend(tcp(`${DIP}:22`, CLIENT, "A")).toWire.map(read),
    ).toMatchObject([{ flow: `${VIP}:22 > ${CLIENT}` }]);
  });
});

describe("several outbound VIPs", () => {
  const OTHER = "203.0.113.11";
  const both = (selection?: "paired"): readonly HostItem[] => [
    ...HOST.filter((item) => item.kind !== "outbound"),
    ...[VIP, OTHER].flatMap((vip): HostItem[] => [
      { ...outboundItem(1, vip), ...(selection ? { selection } : {}) },
      rangeItem(2_000, 1, 6, vip),
    ]),
  ];
  const vipsUsed = (bench: AgentBench): Set<string> =>
    new Set(
      Array.from({ length: 64 }, (_, i) =>
        bench.fromBackend(tcp(`${DIP}:5000`, `192.0.2.${i + 1}:443`, "S")).toWire.map((packet) => read(packet).source),
      ).flat(),
    );

  it("are used together, chosen by destination; the other one when the first has no port left", () => {
    const bench = new AgentBench(both());
    expect(vipsUsed(bench)).toEqual(new Set([VIP, OTHER]));
    const sent = Array.from(
      { length: 17 },
      (_, i) => bench.fromBackend(tcp(`${DIP}:${6_000 + i}`, "192.0.2.200:443", "S")).toWire.length,
    );
    expect(
      sent.reduce((a, b) => a + b),
      "8 ports of each",
    ).toBe(16);
  });

  it("are limited to one only if paired", () => {
    expect(vipsUsed(new AgentBench(both("paired"))).size).toBe(1);
  });
});

describe("tenants with the same addresses", () => {
  it("are separate: packets are delivered by locator, and each tenant has its own internal prefixes", () => {
    const bench = new AgentBench([
      ...HOST.filter(({ kind }) => kind !== "dip" && kind !== "internal"),
      { ...dipItem(1, "10.0.0.4", "172.16.0.1"), tenant: "blue" } as HostItem,
      { ...dipItem(2, "10.0.0.4", "172.16.0.2"), tenant: "red" } as HostItem,
      endpointItem(80, 8_080, 2),
      { kind: "internal", prefix: "10.0.0.0/8", tenant: "blue" },
    ]);
    expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S"), "172.16.0.1").toBackend).toHaveLength(1);
    expect(bench.fromMux(tcp(CLIENT, `${VIP}:80`, "S"), "172.16.0.2").toBackend).toEqual([]);
    expect(bench.fromBackendOf(2, tcp("10.0.0.4:8080", CLIENT, "SA")).toWire.map(read)).toMatchObject([
      { flow: `${VIP}:80 > ${CLIENT}` },
    ]);
    expect(bench.fromBackend(udp("10.0.0.4:5000", "10.0.0.9:53")).toWire).toHaveLength(1);
    expect(bench.fromBackendOf(2, udp("10.0.0.4:5000", "10.0.0.9:53")).toWire, "red has no VIP to leave by").toEqual(
      [],
    );
  });
});
