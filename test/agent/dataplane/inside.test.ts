/** Flows between backends inside: restarts of the agent, errors of routers, and addresses that lead nowhere. */
import { describe, expect, it } from "vitest";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import { tcp, udp } from "../../packet/packet-kit.js";
import { DIP, dipItem, endpointItem, HOST, rangeItem, SMALL_LAYOUT, VIP } from "./agent-kit.js";
import { EitherHost, FAMILIES, type IcmpKind } from "./either-family.js";

const OWN = `${DIP}:50000`;
const STORE = "10.0.0.9:5432";
const INTERNAL_VIP = "10.200.0.11";
const ROUTER = "172.31.9.9";

/** The backend may begin flows in one direction only. */
function guarded(allowed: "in" | "out"): readonly HostItem[] {
  const rules = (["in", "out"] as const).map((direction) => {
    const action = direction === allowed ? ("allow" as const) : ("deny" as const);
    return { direction, action, protocol: "all" as const, ports: [], peer: "0.0.0.0/0", priority: 1 };
  });
  const backend = { ...dipItem(1), groups: ["default/g"] } as HostItem;
  return [backend, ...HOST.slice(1), { kind: "group", group: "default/g", rules }];
}

describe.each(FAMILIES)("over IPv%i", (family) => {
  describe.each([true, false])("after a restart (copy of the flows: %s)", (hasCopy) => {
    it.each([0, 1_000])("a guarded backend gets the answers in its own connection after %i s", (seconds) => {
      const host = new EitherHost(family, guarded("out"));
      host.fromBackend(tcp(OWN, STORE, "S"));
      host.fromNetwork(tcp(STORE, OWN, "SA"));
      host.fromBackend(tcp(OWN, STORE, "A"));
      host.restart(hasCopy);
      host.pass(seconds);
      expect(host.fromNetwork(tcp(STORE, OWN, "PA"))).toEqual([`${STORE} > ${OWN} PA`]);
    });

    it("a backend that may connect to nobody goes on answering its client", () => {
      const [client, service] = ["10.0.0.9:40000", `${DIP}:22`];
      const host = new EitherHost(family, guarded("in"));
      host.fromNetwork(tcp(client, service, "S"));
      host.fromBackend(tcp(service, client, "SA"));
      host.fromNetwork(tcp(client, service, "A"));
      host.restart(hasCopy);
      expect(host.fromBackend(tcp(service, client, "PA"))).toEqual([`${service} > ${client} PA`]);
      expect(host.fromBackend(tcp(OWN, client, "S"))).toEqual([]);
      expect(host.fromBackend(udp(OWN, client))).toEqual([]);
    });

    it("a backend's connection to its own VIP goes on in both directions", () => {
      const host = new EitherHost(family, HOST);
      host.fromBackend(tcp(OWN, `${VIP}:80`, "S"));
      host.fromNetwork(tcp(`${VIP}:80`, OWN, "SA"));
      host.fromBackend(tcp(OWN, `${VIP}:80`, "A"));
      host.restart(hasCopy);
      expect(host.fromNetwork(tcp(`${VIP}:80`, OWN, "PA"))).toEqual([`${VIP}:80 > ${OWN} PA`]);
      expect(host.fromBackend(tcp(OWN, `${VIP}:80`, "A"))).toEqual([`${OWN} > ${VIP}:80 A`]);
    });

    it("a quiet connection through an internal VIP keeps it, and a direct one to the same port does not get it", () => {
      const [byVip, direct, service] = ["10.0.0.9:40000", "10.0.0.9:40001", `${DIP}:9000`];
      const host = new EitherHost(family, [...HOST, endpointItem(90, 9_000, 1, INTERNAL_VIP)]);
      host.fromMux(tcp(byVip, `${INTERNAL_VIP}:90`, "S"));
      host.fromBackend(tcp(service, byVip, "SA"));
      host.fromMux(tcp(byVip, `${INTERNAL_VIP}:90`, "A"));
      host.restart(hasCopy);
      host.fromNetwork(tcp(direct, service, "S"));
      expect(host.fromBackend(tcp(service, direct, "SA"))).toEqual([`${service} > ${direct} SA`]);
      host.pass(1_000);
      expect(host.fromBackend(tcp(service, byVip, "PA"))).toEqual([`${INTERNAL_VIP}:90 > ${byVip} PA`]);
    });

    it("a stranger begins nothing with a guarded backend", () => {
      const host = new EitherHost(family, guarded("out"));
      host.restart(hasCopy);
      const attempts = [tcp(STORE, OWN, "S"), udp(STORE, OWN), tcp(STORE, `${DIP}:22`, "A")];
      expect(attempts.flatMap((packet) => host.fromNetwork(packet))).toEqual([]);
      host.fromNetwork(tcp(STORE, OWN, "A"));
      host.fromBackend(tcp(OWN, STORE, "R"));
      expect(host.flowCount).toBe(0);
      expect(host.fromNetwork(tcp(STORE, OWN, "S"))).toEqual([]);
    });
  });

  it("without a restart, a stranger gets no segment in, and no SYN by the ports of a closed connection", () => {
    const host = new EitherHost(family, guarded("out"));
    expect(host.fromNetwork(tcp(STORE, OWN, "A"))).toEqual([]);
    host.fromBackend(tcp(OWN, STORE, "S"));
    host.fromBackend(tcp(OWN, STORE, "R"));
    expect(host.fromNetwork(tcp(STORE, OWN, "S"))).toEqual([]);
  });

  describe("an error of a router outside of the tenant's networks", () => {
    const TOO_BIG: IcmpKind = { 4: [3, 4], 6: [2, 0] };
    const kinds: readonly IcmpKind[] = [
      TOO_BIG,
      { 4: [3, 1], 6: [1, 3] },
      { 4: [11, 0], 6: [3, 0] },
      { 4: [12, 0], 6: [4, 0] },
    ];

    it.each([
      { what: "a segment", items: HOST, sent: tcp(OWN, STORE, "A") },
      { what: "a datagram", items: HOST, sent: udp(OWN, STORE) },
      { what: "a segment of a guarded backend", items: guarded("out"), sent: tcp(OWN, STORE, "S") },
      { what: "a call to the backend's own VIP", items: HOST, sent: tcp(OWN, `${VIP}:80`, "S") },
    ])("about $what reaches the backend", ({ items, sent }) => {
      const host = new EitherHost(family, items);
      host.fromBackend(sent);
      for (const kind of kinds)
        expect(host.fromNetwork(host.error(kind, ROUTER, sent))).toEqual([`${ROUTER} > ${DIP}`]);
    });

    it.each([
      { what: "a packet to the outside", items: HOST, kind: TOO_BIG, about: tcp(OWN, "192.0.2.99:443", "A") },
      { what: "no flow of a guarded backend", items: guarded("out"), kind: TOO_BIG, about: tcp(OWN, STORE, "A") },
      { what: "a better route", items: HOST, kind: { 4: [5, 1], 6: [137, 0] } as const, about: tcp(OWN, STORE, "A") },
    ])("about $what is dropped", ({ items, kind, about }) => {
      const host = new EitherHost(family, items);
      expect(host.fromNetwork(host.error(kind, ROUTER, about))).toEqual([]);
    });
  });

  it("an error about a connection to a VIP reaches the backend also when a flood has left it no entry", () => {
    const host = new EitherHost(family, HOST);
    const tooBig = host.error({ 4: [3, 4], 6: [2, 0] }, ROUTER, tcp(`${VIP}:80`, "198.51.100.7:40000", "A"));
    expect(host.fromMux(tooBig)).toEqual([]);
    for (let port = 1; port <= SMALL_LAYOUT.flows; port++) host.fromMux(tcp(`198.51.100.8:${port}`, `${VIP}:80`, "S"));
    expect(host.fromMux(tooBig)).toEqual([`${ROUTER} > ${DIP}`]);
  });

  const unroutable = {
    4: ["127.0.0.1", "169.254.7.7", "224.0.0.251", "239.255.255.250", "240.0.0.1", "255.255.255.255"],
    6: ["::1", "::c000:263", "fe80::1", "febf::1", "ff02::fb", "ff0e::101"],
  }[family];

  it.each(unroutable)("%s is neither called in the VIP's name nor answered", (address) => {
    const host = new EitherHost(family, [...HOST, rangeItem(1_290), rangeItem(1_290, 1, 17)]);
    const remote = `${family === 4 ? address : "192.0.2.99"}:5353`;
    const sent = [udp(OWN, remote), tcp(OWN, remote, "S"), tcp(`${DIP}:8080`, remote, "A")];
    expect(sent.flatMap((packet) => host.fromBackend(host.packet(packet, { destination: address })))).toEqual([]);
    expect(host.fromMux(host.packet(udp(remote, `${VIP}:53`), { source: address }))).toEqual([]);
    expect([host.flowCount, host.bench.drops()]).toEqual([0, { reserved_address: 4 }]);
  });
});

it("a tenant may use 240/4 for its backends", () => {
  const host = new EitherHost(4, [...HOST, { kind: "internal", prefix: "240.0.0.0/4" }]);
  expect(host.fromBackend(udp(OWN, "240.0.0.1:53"))).toEqual([`${OWN} > 240.0.0.1:53`]);
  expect(host.fromBackend(udp(OWN, "255.255.255.255:67"))).toEqual([]);
});
