/** A flood of new flows at a MUX costs no state, and no real client. */
import { afterEach, describe, expect, it } from "vitest";
import type { IpAddress } from "../../lib/core/brands.js";
import { DISTRIBUTION_CLIENT } from "../../lib/dataplane/flow-hash.js";
import { MUX_LAYOUT } from "../../lib/dataplane/layouts.js";
import type { MuxItem } from "../../lib/dataplane/mux-items.js";
import { FLOOD_BACKLOG } from "../../mux/dataplane/offload/kernel-tables.js";
import type { MuxTables } from "../../mux/dataplane/tables.js";
import { floodWarnings } from "../../mux/readiness.js";
import { dispatchItems, portReport } from "../mux/dataplane/dispatch-kit.js";
import { equalMembers, POOL, poolItem, ruleItem, upsert, VIP, vipItem } from "../mux/dataplane/mux-kit.js";
import { address, tcp, udp } from "../packet/packet-kit.js";
import { KernelBench, XDP } from "./kernel-bench.js";
import { isRoot, needsRoot } from "./namespace.js";
import { overIpv6, VIP6 } from "./over-ipv6.js";
import { ProgramRun } from "./run-program.js";

const CLIENT = "198.51.100.7";
const OTHER_VIP = "203.0.113.11";
/** Offset of the last byte of the outer destination, which is the id of the DIP. */
const DIP_AT = 19;
/** Number of new flows at once after which a VIP is flooded for more than a tick. */
const FLOOD = FLOOD_BACKLOG + 13_000;
const DISPATCH = { redispatch: true, leastConnections: true } as const;

const numbers = (count: number, first = 0): readonly number[] => Array.from({ length: count }, (_, at) => first + at);
const segment = (port: number, flags: string, sequence = 0, vip = VIP): Uint8Array =>
  tcp(`${CLIENT}:${port}`, `${vip}:80`, flags, { sequence });

const NAT_PORT = 2_222;
const natItem = (dipId: number): MuxItem => ({ kind: "nat", vipId: 1, protocol: 6, port: NAT_PORT, dipId }) as MuxItem;

const FLOODS = {
  SYNs: tcp("100.64.0.0:1024", `${VIP}:80`, "S"),
  datagrams: udp("100.64.0.0:1024", `${VIP}:53`),
  "SYNs of IPv6": overIpv6(tcp("100.64.0.0:1024", `${VIP}:80`, "S")),
};

describe.skipIf(!isRoot)(`a flooded MUX (${needsRoot})`, () => {
  let bench: KernelBench;
  let run: ProgramRun;
  let forged = 0;

  function begin(): void {
    bench = new KernelBench(undefined, MUX_LAYOUT);
    bench.change(...dispatchItems(DISPATCH).map(upsert), upsert(vipItem(3, OTHER_VIP)), upsert(ruleItem(3, 80)));
    const { synCache, stickyBuckets } = bench.program.largest;
    const sizes = { ...bench.program.sizes, synCache, stickyBuckets };
    bench.program.take(bench.program.resized(sizes));
    run = new ProgramRun(bench.program.object.program("take"));
    bench.elapse(100);
  }
  afterEach(() => {
    run.close();
    bench.program.object.close();
  });

  /** Sends packets from new sources, and returns how many the program passes on. A few checksums look unfinished. */
  function flood(count = FLOOD, template: Uint8Array = FLOODS.SYNs): number {
    const packet = template.slice();
    const view = new DataView(packet.buffer);
    let passed = 0;
    for (let left = count; left > 0; left--) {
      view.setUint32(12, 0x6440_0000 + ++forged); // the source of IPv4, and the network of IPv6
      if (run.xdp(packet).verdict === XDP.pass) passed++;
    }
    return passed;
  }

  /** Returns the DIP to which the program sends the packet, or else the pipeline. */
  function dipOf(packet: Uint8Array): number | undefined {
    const result = run.xdp(packet);
    return (result.verdict === XDP.tx ? result.packet : bench.send(packet)[0])?.[DIP_AT];
  }
  const handshake = (port: number, sequence: number, vip = VIP): readonly (number | undefined)[] =>
    [segment(port, "S", sequence, vip), segment(port, "A", sequence + 1, vip)].map(dipOf);
  const setMembers = (...dipIds: readonly number[]): unknown =>
    bench.change(upsert({ ...poolItem(...equalMembers(...dipIds)), dispatch: DISPATCH } as MuxItem));
  const stateOfFlows = (): Buffer =>
    Buffer.concat(
      (["pending_buckets", "new_flows", "syn_cache", "loads"] as const).map((name) =>
        Buffer.from(bench.program.arrays[name]),
      ),
    );

  it.each([
    ["SYNs", VIP],
    ["SYNs of IPv6", VIP6],
  ] as const)("stores nothing about further %s, names their VIP, and remembers flows again afterwards", (kind, vip) => {
    begin();
    flood(FLOOD, FLOODS[kind]);
    bench.elapse(100);
    const before = stateOfFlows();
    flood(20_000, FLOODS[kind]);
    expect(stateOfFlows().equals(before)).toBe(true);
    expect(bench.mux.floods().vips).toEqual([vip]);
    expect(bench.mux.floods().packets).toBeGreaterThan(32_000);
    for (let tick = 0; tick < 60; tick++) bench.elapse(100);
    expect(bench.mux.floods().vips).toEqual([]);
    const calm = stateOfFlows();
    flood(1, FLOODS[kind]);
    expect(stateOfFlows().equals(calm)).toBe(false);
  });

  it("remembers the first datagrams of a burst below a flood, also where they share a bucket", () => {
    begin();
    const queries = numbers(3_000, 1_024).map((port) => udp(`${CLIENT}:${port}`, `${VIP}:53`));
    const dips = queries.map(dipOf);
    setMembers(4);
    expect(queries.map(dipOf)).toEqual(dips);
  });

  it("takes a high but steady rate for no flood, also while its process is late", () => {
    begin();
    for (let tick = 0; tick < 15; tick++) {
      flood(6_000);
      bench.elapse(100);
    }
    for (const lateSeconds of [2n, 4n]) {
      bench.program.markAlive(process.hrtime.bigint() - lateSeconds * 1_000_000_000n);
      flood(60_000);
    }
    expect(bench.mux.floods().packets).toBe(0);
  });

  /** Each returns the former connections of these ports in another state. */
  const FORMER = {
    "has been closed": (ports: readonly number[]) => ports.forEach((port) => dipOf(segment(port, "FA", 2))),
    "has not been closed": () => undefined,
  };

  describe.each(["SYNs", "datagrams"] as const)("with %s", (kind) => {
    it.each(Object.entries(FORMER))("serves clients whose ports had a connection that %s", (_, end) => {
      begin();
      const ports = numbers(200, 40_000);
      for (const port of ports) handshake(port, 1);
      bench.elapse(100);
      end(ports);
      setMembers(1, 2, 3);
      flood(FLOOD, FLOODS[kind]);
      bench.elapse(100);
      const pairs = ports.map((port) => handshake(port, 1_000_000));
      expect(pairs.filter(([ofSyn, ofAck]) => ofSyn !== ofAck || ofSyn === undefined || ofSyn === 4)).toEqual([]);
      expect(bench.mux.floods().vips).toEqual([VIP]);
    });
  });

  it("serves clients whose ports have only a pending flow, at a member that has left", () => {
    begin();
    const ports = numbers(700, 40_000); // the first reports are lost
    flood(FLOOD_BACKLOG - 1_000);
    for (const port of ports) dipOf(segment(port, "S", 1));
    flood(14_000);
    setMembers(1, 2, 3);
    bench.elapse(100);
    const pairs = ports.map((port) => handshake(port, 1_000_000));
    expect(pairs.filter(([ofSyn, ofAck]) => ofSyn !== ofAck || ofSyn === undefined || ofSyn === 4)).toEqual([]);
  });

  it.each([0, 1])(
    "serves such clients if many SYNs and %i late resets come between their SYN and their ACK",
    (resets) => {
      begin();
      const ports = numbers(200, 40_000);
      for (const port of ports) handshake(port, 1);
      bench.elapse(100);
      for (const port of ports) dipOf(segment(port, "FA", 2));
      const ofSyns = ports.toReversed().map((port) => dipOf(segment(port, "S", 1_000_000)));
      flood(30_000); // their reports are lost, too
      for (const port of ports.slice(0, resets * ports.length)) dipOf(segment(port, "R", 3));
      expect(ports.toReversed().map((port) => dipOf(segment(port, "A", 1_000_001)))).toEqual(ofSyns);
    },
  );

  // Among so many flows, dozens of pairs share a record of the SYN cache.
  it.each([
    ["program", dipOf],
    ["pipeline", (packet: Uint8Array) => bench.send(packet)[0]?.[DIP_AT]],
  ])("serves such clients if the %s gets the SYNs of others with the same record in the SYN cache", (_, send) => {
    begin();
    const ports = numbers(2_000, 40_000);
    for (const port of ports) {
      handshake(port, 1);
      if (port % 100 === 99) bench.elapse(1);
    }
    for (const port of ports) dipOf(segment(port, "FA", 2));
    const [early, others] = [ports.filter((port) => port % 2 === 0), ports.filter((port) => port % 2 === 1)];
    const ofSyns = early.toReversed().map((port) => dipOf(segment(port, "S", 1_000_000)));
    flood(1_000); // their reports are lost
    const ofOthers = others.toReversed().map((port) => send(segment(port, "S", 1_000_000)));
    const ofAcks = [...others, ...early].toReversed().map((port) => dipOf(segment(port, "A", 1_000_001)));
    expect([...ofSyns, ...ofOthers].filter((dip, at) => dip !== ofAcks[at])).toEqual([]);
  });

  it.each([
    ["least connections", 80, () => undefined],
    ["a changed pool", 80, () => bench.change(upsert(poolItem(...equalMembers(3, 4))))],
    ["a port of inbound NAT with another DIP", NAT_PORT, () => bench.change(upsert(natItem(2)))],
  ])("sends the reset that answers a backend's leftover to the backend that got the SYN, with %s", (_, to, change) => {
    begin();
    bench.change(upsert(natItem(1)));
    const ports = numbers(40, 40_000);
    const send = (port: number, flags: string, sequence: number): number | undefined =>
      dipOf(tcp(`${CLIENT}:${port}`, `${VIP}:${to}`, flags, { sequence }));
    const former = ports.map((port) => [send(port, "S", 1), send(port, "A", 2)][1]);
    bench.elapse(100);
    for (const port of ports) send(port, "FA", 2);
    change();
    const ofSyns = ports
      .toReversed()
      .map((port) => send(port, "S", 1_000_000))
      .toReversed();
    expect(ofSyns).not.toEqual(former);
    for (const [flags, sequence] of [
      ["R", 77],
      ["S", 1_000_000],
      ["A", 1_000_001],
    ] as const)
      expect(
        ports.map((port) => send(port, flags, sequence)),
        flags,
      ).toEqual(ofSyns);
  });

  it.each([
    ["has new ports", () => undefined],
    ["has the ports of another handshake", (port: number) => bench.send(segment(port, "S", 1))],
    ["comes back from a member", () => undefined],
  ])("remembers a SYN that the pipeline has forwarded and that %s, while others fill the table", (kind, before) => {
    begin();
    const ports = numbers(40, 40_000);
    for (const port of ports) before(port);
    const ofSyns = ports.map((port) => {
      const syn = segment(port, "S", 1_000_000);
      const first = bench.send(syn)[0]![DIP_AT]!;
      return kind.startsWith("comes back") ? bench.send(portReport(first, { syn, avoidMs: 0 }))[0]?.[DIP_AT] : first;
    });
    for (const port of numbers(bench.program.sizes.flows, 1_024)) bench.send(segment(port, "S"));
    setMembers(3, 4);
    expect(ofSyns).toContain(1);
    expect(ports.map((port) => dipOf(segment(port, "A", 1_000_001)))).toEqual(ofSyns);
  });

  it("keeps SYNs in the kernel that come again and again from the same sources, and takes them for a flood", () => {
    begin();
    for (let round = 0; round < 3; round++) {
      forged = 0;
      expect(flood(30_000)).toBeLessThan(5);
      bench.elapse(100);
    }
    expect(bench.mux.floods().vips).toEqual([VIP]);
  });

  it.each([
    ["program", (packet: Uint8Array) => dipOf(packet)],
    ["pipeline", (packet: Uint8Array) => bench.send(packet)[0]?.[DIP_AT]],
  ])(
    "sends both copies of a SYN to one member, if the %s gets a late reset of the former connection between",
    (_, send) => {
      begin();
      const pairs = numbers(40, 40_000).map((port) => {
        const [first, , second] = [
          segment(port, "S", 1_000_000),
          segment(port, "R", 7),
          segment(port, "S", 1_000_000),
        ].map(send);
        send(segment(port, "A", 1_000_001));
        return [first, second];
      });
      expect(pairs.filter(([first, second]) => first !== second)).toEqual([]);
    },
  );

  /** Returns ports whose connections have an entry, and are closed. */
  function closedPorts(): readonly number[] {
    const ports = numbers(200, 40_000);
    for (const port of ports) handshake(port, 1);
    bench.elapse(100);
    for (const port of ports) dipOf(segment(port, "FA", 2));
    bench.elapse(100);
    return ports;
  }

  describe.each([
    ["program", dipOf],
    ["pipeline", (packet: Uint8Array) => bench.send(packet)[0]?.[DIP_AT]],
  ])("if the %s gets a late reset of the former connection", (_, send) => {
    const sendAll = (ports: readonly number[], flags: string, sequence: number) =>
      ports.map((port) => send(segment(port, flags, sequence)));

    it.each(["before", "after"])("%s the ACK, among many SYNs, a copy of the SYN follows the first", (when) => {
      begin();
      const ports = closedPorts().toReversed();
      const first = sendAll(ports, "S", 1_000_000);
      flood(20_000);
      if (when === "after") sendAll(ports, "A", 1_000_001);
      sendAll(ports, "R", 3);
      flood(30_000);
      expect(sendAll(ports.toReversed(), "S", 1_000_000).toReversed()).toEqual(first);
    });

    it("after other SYNs have filled the flow table, the ACK follows the SYN", () => {
      begin();
      const ports = closedPorts().toReversed();
      const ofSyns = sendAll(ports, "S", 1_000_000);
      bench.elapse(100);
      for (const port of numbers(bench.program.sizes.flows, 1_024)) bench.send(segment(port, "S"));
      sendAll(ports, "R", 3);
      expect(sendAll(ports, "A", 1_000_001)).toEqual(ofSyns);
    });
  });

  describe("gets a late SYN of the former connection", () => {
    const sendAll = (ports: readonly number[], flags: string, sequence: number) =>
      ports.map((port) => dipOf(segment(port, flags, sequence)));

    it.each([
      ["at once", () => {}],
      ["after the pool has lost a member", () => setMembers(1, 2)],
      [
        "after other SYNs have filled the flow table",
        () => {
          bench.elapse(100);
          for (const port of numbers(bench.program.sizes.flows, 1_024)) bench.send(segment(port, "S"));
        },
      ],
    ])("%s, and the new handshake stays with its member", (_, happen) => {
      begin();
      const ports = closedPorts().toReversed();
      const ofSyns = sendAll(ports, "S", 1_000_000);
      happen();
      sendAll(ports.toReversed(), "S", 1);
      expect(sendAll(ports, "A", 1_000_001)).toEqual(ofSyns);
    });

    it.each([
      ["an unchanged", () => {}],
      ["a smaller", () => setMembers(1, 2)],
    ])("only if it has that ISN: a new SYN with a lower one begins a connection to %s pool", (_, change) => {
      begin();
      const ports = closedPorts().toReversed();
      sendAll(ports, "S", 1_000_000);
      change();
      const ofSyns = sendAll(ports.toReversed(), "S", 500_000).toReversed();
      expect(sendAll(ports, "A", 500_001)).toEqual(ofSyns);
      expect(sendAll(ports, "A", 1_000_100), "after an upload").toEqual(ofSyns);
      expect(sendAll(ports, "R", 1_000_100)).toEqual(ofSyns);
    });
  });

  it("sends a SYN that is repeated just after the flood to the member of its first copy", () => {
    begin();
    flood();
    const syns = numbers(100, 40_000).map((port) => segment(port, "S", 1));
    const dips = syns.map(dipOf);
    for (let tick = 0; tick < 30; tick++) bench.elapse(100);
    expect(syns.map(dipOf)).toEqual(dips);
  });

  it("gives the pipeline's new flows no entry during the flood, and one at their slot's owner after it", () => {
    begin();
    flood(FLOOD, FLOODS.datagrams);
    bench.elapse(100);
    const connect = (port: number): boolean => {
      const owner = dipOf(segment(port, "A")); // in mid-stream
      return bench.send(segment(port, "S", 1))[0]![DIP_AT] === owner;
    };
    const entries = (): number => bench.mux.telemetry.gauges().flows;
    expect([numbers(50, 40_000).every(connect), entries()]).toEqual([true, 0]);
    for (let tick = 0; tick < 20; tick++) bench.elapse(100);
    expect([numbers(50, 41_000).every(connect), entries()]).toEqual([true, 50]);
  });

  it("ends a flood although real flows of many datagrams go on beginning", () => {
    begin();
    flood(FLOOD, FLOODS.datagrams);
    let before = 0;
    for (let tick = 0; tick < 12; tick++) {
      before = bench.mux.floods().packets;
      for (const port of numbers(500, 1_024 + 500 * tick)) {
        const query = udp(`${CLIENT}:${port}`, `${VIP}:53`);
        for (let count = 0; count < 20; count++) run.xdp(query);
      }
      bench.elapse(100);
    }
    expect(bench.mux.floods().packets).toBe(before);
  });

  it("remembers a connection that goes past an avoided member", () => {
    begin();
    bench.send(portReport(4, { avoidMs: 5_000 }));
    flood();
    const pairs = numbers(200, 40_000).map((port) => handshake(port, 1));
    expect(pairs.filter(([ofSyn, ofAck]) => ofSyn !== ofAck || ofSyn === 4)).toEqual([]);
  });

  it.each([
    ["the program", dipOf],
    ["the pipeline", (packet: Uint8Array) => bench.send(packet)[0]?.[DIP_AT]],
  ])("remembers in %s a connection that goes past its sticky client's avoided member", (_, send) => {
    begin();
    const rule = { ...ruleItem(1, 81), distribution: DISTRIBUTION_CLIENT } as MuxItem;
    const pool = { ...poolItem(...equalMembers(1, 2, 3, 4)), dispatch: DISPATCH, affinitySeconds: 600 } as MuxItem;
    bench.change(upsert(rule), upsert(pool));
    const { sticky, hasher } = bench.mux.tables as MuxTables;
    const toRule = (port: number, flags: string, sequence = 0) =>
      tcp(`${CLIENT}:${port}`, `${VIP}:81`, flags, { sequence });
    const owner = dipOf(toRule(39_999, "S"))!;
    const avoided = (owner % 4) + 1;
    const hash = hasher!.ipv4(address(CLIENT), address(VIP), 0, 0, DISTRIBUTION_CLIENT);
    sticky.put({ poolId: POOL, dipId: avoided, clients: [{ hash, ageMs: 0, isUdp: false }] }, bench.nowMs);
    bench.send(portReport(avoided, { port: 81, avoidMs: 5_000 }));
    flood();
    bench.elapse(100);
    expect(send(toRule(39_998, "A")), "an unknown connection").toBe(avoided);
    const dips = numbers(20, 40_000).flatMap((port) => [toRule(port, "S", 1), toRule(port, "A", 2)].map(send));
    expect(new Set(dips)).toEqual(new Set([owner]));
  });

  it("remembers connections while their rule has just got another pool", () => {
    begin();
    bench.program.list(VIP as IpAddress);
    flood();
    const pool = { ...poolItem(...equalMembers(1, 2)), poolId: POOL + 1 } as MuxItem;
    bench.change(upsert(pool), upsert(ruleItem(1, 80, 6, POOL + 1)));
    const pairs = numbers(50, 40_000).map((port) => handshake(port, 1));
    expect(pairs.filter(([ofSyn, ofAck]) => ofSyn !== ofAck || ofSyn === undefined)).toEqual([]);
  });

  it("keeps least connections at another VIP", () => {
    begin();
    const pool = { ...poolItem(...equalMembers(1, 2, 3, 4)), poolId: POOL + 1, dispatch: DISPATCH } as MuxItem;
    bench.change(upsert(pool), upsert(ruleItem(3, 80, 6, POOL + 1)));
    for (let tick = 0; tick < 12; tick++) bench.elapse(100);
    flood();
    const shares = (vip: string): readonly number[] => {
      const dips = numbers(400, 40_000).map((port) => handshake(port, 1, vip)[1]);
      return [1, 2, 3, 4].map((dip) => dips.filter((each) => each === dip).length);
    };
    expect(shares(OTHER_VIP)).toEqual([100, 100, 100, 100]);
    expect(shares(VIP)).not.toEqual([100, 100, 100, 100]);
  });

  it("gives an entry to a busy flow of datagrams, which then no longer counts as a flood", () => {
    begin();
    flood(FLOOD, FLOODS.datagrams);
    const query = udp(`${CLIENT}:40000`, `${VIP}:53`);
    const before = bench.mux.floods().packets;
    for (let count = 0; count < 1_000; count++) run.xdp(query);
    bench.elapse(100);
    expect(bench.mux.floods().packets - before).toBeLessThanOrEqual(256);
    expect(bench.mux.telemetry.gauges().entries["flows-trusted"]).toBe(1);
  });
});

it("a MUX's warning names the first flooded VIPs", () => {
  const vips = numbers(5, 1).map((last) => `203.0.113.${last}` as IpAddress);
  const named = [0, 1, 5].map((count) => floodWarnings(vips.slice(0, count)).map((text) => text.split(":")[0]));
  expect(named).toEqual([
    [],
    ["203.0.113.1 is flooded"],
    ["203.0.113.1, 203.0.113.2, 203.0.113.3 and 2 more are flooded"],
  ]);
});
