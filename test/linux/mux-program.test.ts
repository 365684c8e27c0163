/** The MUX's XDP program: offloaded flows, and the beginning of connections. */
import { afterEach, describe, expect, it } from "vitest";
import type { VipId } from "../../lib/core/brands.js";
import { MEMBER_ENDED, type MuxItem, type MuxPoolMember, type MuxRuleItem } from "../../lib/dataplane/mux-items.js";
import { runXdp } from "../../lib/linux/bpf/bpf.js";
import { addressWords } from "../../lib/packet/address-words.js";
import { bareHop, HOP_KIND } from "../../mux/kernel/hop-table.js";
import { KERNEL_LAYOUT } from "../../mux/dataplane/offload/kernel-memory.js";
import { NO_ROUTE } from "../../mux/dataplane/offload/kernel-tables.js";
import {
  dipItem,
  equalMembers,
  MuxBench,
  poolItem,
  remove,
  ruleItem,
  siteItem,
  SMALL_LAYOUT,
  snatItem,
  upsert,
  VIP,
} from "../mux/dataplane/mux-kit.js";
import { tcp, udp } from "../packet/packet-kit.js";
import { frame, KernelBench, MUX_IPV6, MUX_MAC, ROUTER_MAC, TO_ROUTER, XDP } from "./kernel-bench.js";
import { isRoot } from "./namespace.js";
import { overIpv6, VIP6 } from "./over-ipv6.js";

describe.skipIf(!isRoot)("the MUX's XDP program (needs root)", () => {
  let bench: KernelBench;
  afterEach(() => bench.program.object.close());

  const SEGMENT = tcp("198.51.100.7:40000", `${VIP}:80`, "A", { tos: 0x2a, payload: new Uint8Array(100).fill(7) });
  const DATAGRAM = udp("198.51.100.7:40000", `${VIP}:53`, new Uint8Array(33).fill(9));
  const ipv6Locator = (dipId: number): string => `fd00:1::${dipId}`;

  it.each([
    { description: "TCP over IPv4 to an IPv4 locator", packet: SEGMENT },
    { description: "UDP over IPv4 to an IPv4 locator", packet: DATAGRAM },
    { description: "TCP over IPv6 to an IPv4 locator", packet: overIpv6(SEGMENT, 0x2a) },
    { description: "UDP over IPv6 to an IPv4 locator", packet: overIpv6(DATAGRAM) },
    { description: "TCP over IPv4 to an IPv6 locator", packet: SEGMENT, locator: ipv6Locator },
    { description: "TCP over IPv6 to an IPv6 locator", packet: overIpv6(SEGMENT, 0x2a), locator: ipv6Locator },
  ])("writes the same bytes as the pipeline: $description", ({ packet, locator }) => {
    bench = new KernelBench(locator);
    const expected = bench.learn(packet);
    const { verdict, packet: sent } = bench.run(packet);
    expect(verdict).toBe(XDP.tx);
    expect(sent).toEqual(frame(expected, ROUTER_MAC, MUX_MAC));
  });

  it("sends to the next hop of the DIP's route, whoever has sent the frame", () => {
    bench = new KernelBench();
    bench.learn(SEGMENT);
    const other = Uint8Array.of(6, 5, 4, 3, 2, 1);
    const { packet } = runXdp(bench.program.object.program("take"), frame(SEGMENT, MUX_MAC, other));
    expect(packet.subarray(0, 12)).toEqual(Uint8Array.of(...ROUTER_MAC, ...MUX_MAC));
  });

  it("divides connections among next hops by their weights", () => {
    bench = new KernelBench();
    bench.program.hops.set(NO_ROUTE, [TO_ROUTER, { ...TO_ROUTER, to: "02:00:00:00:00:09", weight: 3 }]);
    const hops = Array.from({ length: 1_000 }, (_, at) => {
      const [syn, next] = ["S", "A"].map((flags) => bench.run(tcp(`198.51.100.7:${2_000 + at}`, `${VIP}:80`, flags)));
      expect(next!.packet[5]).toBe(syn!.packet[5]);
      return syn!.packet[5];
    });
    expect(new Set(hops)).toEqual(new Set([1, 9]));
    expect(hops.filter((hop) => hop === 9).length / hops.length).toBeCloseTo(0.75, 1);
  });

  it.each(["other", "agent", "stack", "none"] as const)(
    "leaves a packet to a hop of the kind %s uncounted and unchanged",
    (kind) => {
      bench = new KernelBench();
      bench.learn(SEGMENT);
      bench.program.hops.set(NO_ROUTE, [bareHop(HOP_KIND[kind])]);
      for (const packet of [SEGMENT, tcp("198.51.100.7:40001", `${VIP}:80`, "S")])
        expect(bench.run(packet)).toMatchObject({ verdict: XDP.pass, packet: frame(packet) });
      expect(bench.mux.forwardedByKernel().packets).toBe(0);
    },
  );

  it("passes unknown packets to the pipeline or the kernel", () => {
    bench = new KernelBench();
    bench.pause();
    bench.learn(SEGMENT);
    const changed = (change: (packet: Uint8Array) => void): Uint8Array => {
      const packet = SEGMENT.slice();
      change(packet);
      return packet;
    };
    const tagged = Uint8Array.of(...MUX_MAC, ...ROUTER_MAC, 0x81, 0, 0, 5, 8, 0, ...SEGMENT);
    const verdicts = {
      "another port": bench.run(tcp("198.51.100.7:40001", `${VIP}:80`, "S")).verdict,
      "UDP with the same ports": bench.run(udp("198.51.100.7:40000", `${VIP}:80`)).verdict,
      "a fragment": bench.run(changed((packet) => (packet[6] = 0x20))).verdict,
      "IP options": bench.run(changed((packet) => (packet[0] = 0x46))).verdict,
      "TTL 0": bench.run(changed((packet) => (packet[8] = 0))).verdict,
      "cut short": bench.run(SEGMENT.subarray(0, SEGMENT.length - 1)).verdict,
      "a VLAN tag": runXdp(bench.program.object.program("take"), tagged).verdict,
      ARP: runXdp(
        bench.program.object.program("take"),
        Uint8Array.of(...MUX_MAC, ...ROUTER_MAC, 8, 6, ...new Uint8Array(28)),
      ).verdict,
    };
    // No VIP is listed here, so packets that the program does not forward go to the kernel.
    expect(new Set(Object.values(verdicts)), JSON.stringify(verdicts)).toEqual(new Set([XDP.pass]));
    expect(bench.run(SEGMENT).verdict).toBe(XDP.tx);
  });

  const SYN = tcp("198.51.100.7:40000", `${VIP}:80`, "S");

  it.each([
    { description: "IPv4", packet: SYN },
    { description: "IPv6", packet: overIpv6(SYN) },
  ])(
    "begins a connection as the pipeline does, and makes it an offloaded flow by itself: $description",
    ({ packet }) => {
      bench = new KernelBench();
      const expected = new MuxBench(bench.items, { addressIpv6: MUX_IPV6 }).send(packet);
      const { verdict, packet: sent } = bench.run(packet);
      expect(verdict).toBe(XDP.tx);
      expect(sent).toEqual(frame(expected[0]!, ROUTER_MAC, MUX_MAC));
      const segment = packet === SYN ? SEGMENT : overIpv6(SEGMENT, 0x2a);
      for (let count = 0; count < 20; count++) expect(bench.run(segment).verdict).toBe(XDP.tx);
      bench.elapse(100);
      expect(bench.run(segment).verdict).toBe(XDP.tx);
      bench.pause();
      expect(bench.run(segment).packet.at(14 + 19)).toBe(expected[0]![19]);
      expect(bench.mux.forwardedByKernel().packets).toBe(23);
    },
  );

  it("reports a connection to the pipeline, which keeps it at its DIP when the pool changes", () => {
    bench = new KernelBench();
    const before = bench.run(SYN).packet.subarray(14, 34);
    bench.run(SEGMENT);
    expect(bench.mux.telemetry.gauges().flows).toBe(0); // not read yet
    const dipId = before[19]!; // last byte of the locator
    bench.change(upsert(poolItem(...equalMembers(...[1, 2, 3, 4].filter((other) => other !== dipId)))));
    expect(bench.mux.telemetry.gauges().entries).toMatchObject({ "flows-trusted": 1, "flows-untrusted": 0 });
    expect(bench.run(SEGMENT).packet[14 + 19]).toBe(dipId);
    expect(bench.send(SEGMENT)[0]!.subarray(0, 20)[19]).toBe(dipId);
  });

  it("keeps a flood of SYNs away from the pipeline, and the flow table within its quota", () => {
    bench = new KernelBench();
    for (let client = 0; client < 3_000; client++)
      expect(bench.run(tcp(`198.51.${client >> 8}.${client & 255}:40000`, `${VIP}:80`, "S")).verdict).toBe(XDP.tx);
    bench.elapse(100);
    expect(bench.mux.telemetry.gauges().entries).toMatchObject({
      "flows-trusted": 0,
      "flows-untrusted": SMALL_LAYOUT.untrustedFlows / 2,
    });
    expect(bench.mux.telemetry.counters().vips.get(1 as VipId)!.packets).toBe(3_000);
  });

  it("leaves a SYN to the pipeline if it comes from a VIP, or during a capture", () => {
    bench = new KernelBench();
    expect(bench.run(tcp(`${VIP}:40000`, `${VIP}:80`, "S")).verdict).toBe(XDP.pass);
    bench.mux.watch([{ isAll: true, dipIds: new Set(), locators: [], vip: null }]);
    expect(bench.run(SYN).verdict).toBe(XDP.pass);
    bench.mux.watch([]);
    expect(bench.run(SYN).verdict).toBe(XDP.tx);
  });

  it("sends a connection to its own DIP if an older one with its ports is an offloaded flow", () => {
    bench = new KernelBench();
    bench.send(SYN);
    let older = 0;
    for (let count = 0; count < 6; count++) older = bench.send(SEGMENT)[0]![19]!; // last byte of the locator
    const others = equalMembers(...[1, 2, 3, 4].filter((dipId) => dipId !== older));
    bench.change(upsert(poolItem(...others, { dipId: older as never, weight: 0 })));
    const begun = dipOf(segmentAt(70_000, "S"));
    expect(begun).not.toBe(older);
    bench.elapse(1);
    expect(dipOf(segmentAt(70_001))).toBe(begun);
  });

  const segmentAt = (sequence: number, flags = "A"): Uint8Array =>
    tcp("198.51.100.7:40000", `${VIP}:80`, flags, { sequence });

  /** Returns the DIP that gets the packet, from the program or else from the pipeline. */
  function dipOf(sent: Uint8Array): number {
    const { verdict, packet } = bench.run(sent);
    return (verdict === XDP.tx ? packet.subarray(14) : bench.send(sent)[0]!)[19]!; // last byte of the locator
  }

  it.each([
    { what: "pending", segments: 1, syn: 100 },
    { what: "pending", segments: 1, syn: 9_000 },
    { what: "offloaded", segments: 30, syn: 100 },
    { what: "offloaded", segments: 30, syn: 9_000 },
  ])("keeps a $what connection at its DIP when SYNs with number $syn come late", ({ segments, syn }) => {
    bench = new KernelBench();
    const own = dipOf(segmentAt(100, "S"));
    for (let count = 0; count < segments; count++) dipOf(segmentAt(101));
    bench.elapse(1);
    bench.change(upsert(poolItem(...equalMembers(...[1, 2, 3, 4].filter((other) => other !== own)))));
    for (let time = 0; time < 3; time++) {
      expect(bench.run(segmentAt(syn, "S")).verdict).toBe(XDP.pass);
      expect(bench.send(segmentAt(syn, "S"))[0]![19]).not.toBe(own);
      expect(dipOf(segmentAt(101))).toBe(own);
    }
  });

  it("leaves a late SYN to the pipeline also if it has seen no packet of the open connection", () => {
    bench = new KernelBench();
    const own = bench.send(segmentAt(100, "S"))[0]![19]!;
    bench.send(segmentAt(101));
    bench.change(upsert(poolItem(...equalMembers(...[1, 2, 3, 4].filter((other) => other !== own)))));
    expect(bench.run(segmentAt(100, "S")).verdict).toBe(XDP.pass);
    expect(dipOf(segmentAt(101))).toBe(own);
  });

  it("leaves the packets of a captured VIP or host to the pipeline, and only those", () => {
    bench = new KernelBench();
    const locator = `10.0.0.${bench.learn(SEGMENT)[19]}`;
    const answer = tcp("198.51.100.7:443", `${VIP}:10321`, "A");
    const verdictsWith = (vip: string | null, ...locators: readonly string[]): readonly number[] => {
      const scope = {
        vip: vip === null ? null : addressWords(vip),
        locators: locators.map((each) => addressWords(each)!),
      };
      bench.mux.watch([{ isAll: false, dipIds: new Set(), ...scope }]);
      return [SEGMENT, answer].map((packet) => bench.run(packet).verdict);
    };
    expect(verdictsWith(VIP)).toEqual([XDP.pass, XDP.pass]);
    expect(verdictsWith(null, locator)[0]).toBe(XDP.pass);
    expect(verdictsWith(VIP6, "10.9.9.9")).toEqual([XDP.tx, XDP.tx]);
  });

  it.each([
    { what: "its rule goes", change: remove("rule/1/6/80") },
    { what: "its VIP goes", change: remove("vip/1") },
    {
      what: "all members end their drain",
      change: upsert(
        poolItem(
          ...equalMembers(1, 2, 3, 4).map((member): MuxPoolMember => ({ ...member, weight: 0, state: MEMBER_ENDED })),
        ),
      ),
    },
  ])("forgets an offloaded flow at once when $what", ({ change }) => {
    bench = new KernelBench();
    for (const packet of [SYN, SEGMENT, SEGMENT]) {
      bench.run(packet);
      bench.elapse(100);
    }
    bench.pause();
    expect(bench.run(SEGMENT).verdict).toBe(XDP.tx);
    expect(bench.change(change)).toBe("in-force");
    expect(bench.run(SEGMENT).verdict).toBe(XDP.pass);
  });

  it("returns a connection between VIPs to the pipeline when its rule allows FastPath", () => {
    bench = new KernelBench();
    const rule = ruleItem(1, 80) as MuxRuleItem;
    bench.change(upsert({ ...siteItem, muxKey: new Uint8Array(16) } as MuxItem), upsert({ ...rule, fastpath: false }));
    bench.elapse(100);
    const segment = tcp(`${VIP}:10321`, `${VIP}:80`, "A");
    bench.learn(segment);
    expect(bench.run(segment).verdict).toBe(XDP.tx);
    bench.change(upsert(rule));
    bench.elapse(100);
    expect(bench.run(segment).verdict).toBe(XDP.pass);
  });

  it("follows a DIP to its new host at once", () => {
    bench = new KernelBench();
    const dipId = bench.learn(SEGMENT)[19]!;
    bench.change(upsert(dipItem(dipId, "10.9.0.77")));
    expect(bench.run(SEGMENT).packet.subarray(14 + 16, 14 + 20)).toEqual(Uint8Array.of(10, 9, 0, 77));
  });

  it("continues while ranges and rules come, and while members of its pool change without affecting it", () => {
    bench = new KernelBench();
    bench.send(tcp("198.51.100.7:40000", `${VIP}:80`, "S"));
    bench.learn(SEGMENT);
    bench.pause();
    bench.change(upsert(snatItem(1, 2_000, 2)), upsert(ruleItem(1, 443)));
    bench.change(upsert(poolItem(...equalMembers(1, 2, 3, 4), { dipId: 5 as never, weight: 1 })));
    expect(bench.run(SEGMENT).verdict).toBe(XDP.tx);
  });

  it("follows the pool's table with a flow that has no entry", () => {
    bench = new KernelBench();
    const own = dipOf(SEGMENT); // first seen in mid-stream
    bench.change(upsert(poolItem(...equalMembers(...[1, 2, 3, 4].filter((other) => other !== own)))));
    expect(bench.run(SEGMENT).packet[14 + 19]).toBe(bench.send(SEGMENT)[0]![19]);
    expect(dipOf(SEGMENT)).not.toBe(own);
  });

  it("ends flows to a SNAT range when its owner releases it", () => {
    bench = new KernelBench();
    const answer = tcp("198.51.100.7:443", `${VIP}:10321`, "A");
    expect(bench.run(answer).verdict).toBe(XDP.tx);
    bench.change(remove("snat/1/6/1290"));
    expect(bench.run(answer).verdict).toBe(XDP.pass);
  });

  it("counts for VIP, DIP and totals, and keeps the flow table's entry alive", () => {
    bench = new KernelBench();
    bench.send(tcp("198.51.100.7:40000", `${VIP}:80`, "S"));
    bench.learn(SEGMENT);
    const before = bench.mux.telemetry.counters();
    for (let minute = 0; minute < 10; minute++) {
      bench.elapse(60_000);
      expect(bench.run(SEGMENT).verdict).toBe(XDP.tx);
    }
    const after = bench.mux.telemetry.counters();
    expect(after.received.packets - before.received.packets).toBe(10);
    expect(after.sent.bytes - before.sent.bytes).toBe(10 * (SEGMENT.length + 20));
    expect(after.vips.get(1 as VipId)!.bytes - before.vips.get(1 as VipId)!.bytes).toBe(10 * SEGMENT.length);
    const sum = (counters: typeof after): number =>
      [...counters.dips.values()].reduce((all, { packets }) => all + packets, 0);
    expect(sum(after) - sum(before)).toBe(10);
    expect(bench.mux.forwardedByKernel().packets).toBe(10);
    expect(bench.mux.telemetry.gauges().flows).toBe(1);
    bench.elapse(250_000);
    for (let tick = 0; tick < 60; tick++) bench.elapse(10_000);
    expect(bench.mux.telemetry.gauges().flows).toBe(0);
  });

  it("samples its packets for the sketch of heavy hitters", () => {
    bench = new KernelBench();
    bench.elapse(100); // the counts in the sketch decay with the first tick
    bench.learn(SEGMENT);
    for (let count = 0; count < 3 * 1_024; count++) bench.run(SEGMENT);
    bench.elapse(100);
    expect(bench.mux.busiestClients(2, 1)).toEqual([{ vip: "203.0.113.10", client: "198.51.100.7", share: 1 }]);
  });

  it("drops a VIP's packets above its fair share", () => {
    bench = new KernelBench();
    bench.learn(SEGMENT);
    const slot = 0; // the first VIP's
    new Int32Array(bench.program.arrays.vips)[slot * KERNEL_LAYOUT.vip.words + KERNEL_LAYOUT.vip.drop] = 2 ** 30;
    let dropped = 0;
    for (let count = 0; count < 2_000; count++) if (bench.run(SEGMENT).verdict === XDP.drop) dropped++;
    expect(dropped).toBeGreaterThan(800); // half, within nine standard deviations
    expect(dropped).toBeLessThan(1_200);
    expect(bench.mux.telemetry.counters().drops.fair_share).toBe(dropped);
  });
});
