/**
 * Packets that the MUX's XDP program handles without an offloaded flow: answers to SNAT ports, datagrams, and floods.
 */
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest";
import type { IpAddress, Ipv4, LogIndex, MuxId, VipId } from "../../lib/core/brands.js";
import { FASTPATH_ADDRESS, fastpathHostKey } from "../../lib/dataplane/fastpath-message.js";
import { MEMBER_DOWN, type MuxItem, type MuxSnatItem } from "../../lib/dataplane/mux-items.js";
import { ORPHANED_FLOWS, writeHostMessage } from "../../lib/dataplane/host-message.js";
import { HOST_MESSAGE_PORT, writeFlowList } from "../../lib/dataplane/pinned-flows.js";
import { buildUdpPacket } from "../../lib/packet/build.js";
import { foldSum, sumWords } from "../../lib/packet/checksum.js";
import { MAPPED_WORD } from "../../lib/packet/header.js";
import { KernelBalancer } from "../../mux/dataplane/offload/kernel-balancer.js";
import { KernelTables } from "../../mux/dataplane/offload/kernel-tables.js";
import type { MuxTables } from "../../mux/dataplane/tables.js";
import { PATH_TEST_PORT } from "../../mux/routing/path-test-packets.js";
import {
  dipItem,
  equalMembers,
  locatorOf,
  MUX_ADDRESS,
  poolItem,
  remove,
  siteItem,
  SMALL_LAYOUT,
  snatItem,
  upsert,
  VIP,
} from "../mux/dataplane/mux-kit.js";
import { address, encapsulate, tcp, udp } from "../packet/packet-kit.js";
import { KernelBench, XDP } from "./kernel-bench.js";
import { isRoot } from "./namespace.js";
import { overIpv6 } from "./over-ipv6.js";

const CLIENT = "198.51.100.7";
const QUERY = udp(`${CLIENT}:40000`, `${VIP}:53`);
/** Offset of the last byte of the outer destination, which is the id of the DIP. */
const DIP_AT = 19;
const ETHERNET_BYTES = 14;

describe.skipIf(!isRoot)("the MUX's XDP program (needs root)", () => {
  let bench: KernelBench;
  beforeEach(() => {
    bench = new KernelBench();
    bench.program.list(VIP as IpAddress);
    bench.elapse(0);
  });
  afterEach(() => bench.program.object.close());

  /** Returns the DIP to which the program sends the packet, or its other verdict. */
  function fate(sent: Uint8Array): number | "dropped" | "for the pipeline" {
    const { verdict, packet } = bench.run(sent);
    if (verdict === XDP.tx) return packet[ETHERNET_BYTES + DIP_AT]!;
    return verdict === XDP.drop ? "dropped" : "for the pipeline";
  }
  const flows = (): number => bench.mux.telemetry.gauges().flows;
  const takeOut = (dipId: unknown): unknown =>
    bench.change(upsert(poolItem(...equalMembers(...[1, 2, 3, 4].filter((other) => other !== dipId)))));
  const newClient = (number: number): string => `198.18.${number >> 8}.${number & 255}:${1_024 + number}`;

  it("follows a SNAT range from the moment at which it is granted, passed on and withdrawn", () => {
    const answers = [tcp(`${CLIENT}:443`, `${VIP}:16007`, "SA"), udp(`${CLIENT}:53`, `${VIP}:16000`)];
    expect(answers.map(fate)).toEqual(["dropped", "dropped"]);
    bench.change(upsert(snatItem(1, 2_000, 2)), upsert(snatItem(1, 2_000, 4, 17)));
    expect(answers.map(fate)).toEqual([2, 4]);
    bench.change(upsert(snatItem(1, 2_000, 1)), remove("dip/4"));
    expect(answers.map(fate)).toEqual([1, "dropped"]);
    bench.change(remove("snat/1/6/2000"), upsert(dipItem(4)));
    expect(answers.map(fate)).toEqual(["dropped", 4]);
    bench.elapse(100);
    expect([flows(), bench.drops()]).toEqual([0, { no_rule: 3, no_dip: 1 }]);
  });

  it("drops no packet for want of a rule until the pipeline has completed a change", () => {
    const fates = [fate(tcp(`${CLIENT}:40000`, `${VIP}:81`, "S"))];
    const ending = vi.spyOn(KernelTables.prototype, "endChange").mockImplementation(function (this: KernelTables) {
      fates.push(fate(QUERY));
      ending.mockRestore();
      this.endChange();
    });
    bench.change(remove("rule/1/17/53"));
    expect([...fates, fate(QUERY)]).toEqual(["dropped", "for the pipeline", "dropped"]);
  });

  it("drops no packet for a range that has found no room in its table", () => {
    const balancer = new KernelBalancer(bench.program); // the pipeline's tables would refuse so many
    const ranges = Array.from({ length: 7 * bench.program.sizes.portBuckets }, (_, at) => 2_000 + at);
    const fates = (): Set<unknown> =>
      new Set(ranges.map((range) => fate(tcp(`${CLIENT}:443`, `${VIP}:${range * 8}`, "A"))));
    for (const range of [...ranges, ...ranges]) balancer.putRange(snatItem(1, range, 2) as MuxSnatItem);
    expect(fates()).toEqual(new Set([2, "for the pipeline"]));
    for (const range of ranges) balancer.removeRange(snatItem(1, range, 2) as MuxSnatItem);
    expect(fates()).toEqual(new Set(["dropped"]));
  });

  it("tells the pipeline nothing about a single datagram, and keeps its flow at its DIP when the pool changes", () => {
    const own = fate(QUERY);
    bench.elapse(60_000);
    takeOut(own);
    expect(flows()).toBe(0);
    expect(fate(QUERY)).toBe(own);
    bench.elapse(100);
    expect(bench.mux.telemetry.gauges().entries).toMatchObject({ "flows-trusted": 1, "flows-untrusted": 0 });
  });

  it("lets the pipeline find the DIP of a single datagram", () => {
    const own = fate(QUERY);
    takeOut(own);
    expect(bench.send(QUERY)[0]![DIP_AT]).toBe(own);
  });

  it("moves datagrams that have found a member in the moment in which it went down", () => {
    const queries = Array.from({ length: 40 }, (_, at) => udp(newClient(at), `${VIP}:53`));
    const { pools } = bench.mux.tables as MuxTables;
    const put = pools.put.bind(pools);
    let meanwhile: readonly unknown[] = [];
    vi.spyOn(pools, "put").mockImplementation((...given) => {
      meanwhile = queries.map(fate); // as on another processor, while the Maglev table is built
      return put(...given);
    });
    const [first, ...others] = equalMembers(1, 2, 3, 4);
    bench.change(upsert(poolItem({ ...first!, state: MEMBER_DOWN }, ...others)));
    expect(meanwhile).toContain(1);
    bench.elapse(100);
    const dips = queries.map((query) =>
      fate(query) === "for the pipeline" ? bench.send(query)[0]![DIP_AT] : fate(query),
    );
    expect(new Set(dips)).toEqual(new Set([2, 3, 4]));
  });

  /** The host of the DIP tells the MUX that it does not serve the flow of `QUERY` any more. */
  function orphan(dipId: number): void {
    const muxKey = new Uint8Array(16).fill(7);
    bench.change(upsert({ ...siteItem, muxKey } as MuxItem), upsert({ ...dipItem(dipId), hostId: 9 } as MuxItem));
    const [remote, vip] = [CLIENT, VIP].map((text) => [0, 0, MAPPED_WORD, address(text)] as const);
    const flow = { remote: remote!, vip: vip!, remotePort: 40_000, vipPort: 53, protocol: 17 };
    const payload = writeHostMessage(
      { kind: ORPHANED_FLOWS, dipId, content: writeFlowList([flow]) },
      fastpathHostKey(muxKey, 9),
    );
    const nobody = (FASTPATH_ADDRESS >>> 0) as Ipv4;
    const ends = {
      source: nobody,
      destination: nobody,
      sourcePort: HOST_MESSAGE_PORT,
      destinationPort: HOST_MESSAGE_PORT,
    };
    bench.send(encapsulate(buildUdpPacket({ ...ends, payload }), locatorOf(dipId), MUX_ADDRESS));
  }

  describe.each([1, 2, 3])("moves a flow of %i datagrams away from a former member", (datagrams) => {
    it.each([
      { when: "it has been idle", end: () => bench.elapse(240_000) },
      { when: "an operator resets it", end: () => bench.mux.flows.reset({ vipId: 1 as VipId }, () => undefined) },
      { when: "its host orphans it", end: orphan },
    ])("when $when", ({ end }) => {
      let own = 0;
      for (let count = 0; count < datagrams; count++) {
        own = fate(QUERY) as number;
        bench.elapse(100);
      }
      takeOut(own);
      end(own);
      expect([1, 2, 3, 4].filter((other) => other !== own)).toContain(fate(QUERY));
    });
  });

  it.each([
    { what: "datagrams", port: 53, build: udp },
    { what: "ACKs", port: 80, build: (from: string, to: string) => tcp(from, to, "A") },
    { what: "SYNs", port: 80, build: (from: string, to: string) => tcp(from, to, "S") },
  ])(
    "keeps floods of $what to served and closed ports in the kernel, and open flows at their DIPs",
    ({ port, build }) => {
      const segment = tcp(`${CLIENT}:40000`, `${VIP}:80`, "A");
      const open = [tcp(`${CLIENT}:40000`, `${VIP}:80`, "S"), segment, QUERY, QUERY].map(fate);
      takeOut(open[1]);
      const count = 3_000; // more than the kernel has room for
      const fates = Array.from({ length: count }, (_, at) =>
        [port, 9].map((to) => fate(build(newClient(at), `${VIP}:${to}`))),
      );
      expect(fates.flat()).not.toContain("for the pipeline");
      bench.elapse(100);
      expect([segment, QUERY].map(fate)).toEqual([open[1], open[3]]);
      const { entries } = bench.mux.telemetry.gauges();
      expect(entries["flows-trusted"]).toBe(2);
      expect(entries["flows-untrusted"]).toBeLessThanOrEqual(SMALL_LAYOUT.untrustedFlows);
      const { received, vips } = bench.mux.telemetry.counters();
      expect([received.packets, vips.get(1 as VipId)!.packets]).toEqual([2 * count + 6, 2 * count + 6]);
      expect(bench.drops()).toEqual({ no_rule: count });
    },
  );

  it("passes as many packets without an owner to the pipeline as that relays to its peers", () => {
    const peer = (muxId: number, at: string): MuxItem => ({
      kind: "mux",
      muxId: muxId as MuxId,
      name: `mux-${muxId}`,
      incarnation: 1,
      address: at as IpAddress,
      bootId: "boot",
      joinedIndex: 1 as LogIndex,
    });
    bench.change(upsert(peer(1, MUX_ADDRESS)), upsert(peer(2, "192.0.2.2")));
    const relayed = (): number => {
      bench.elapse(100);
      const packets = Array.from({ length: 1_100 }, (_, at) => udp(newClient(at), `${VIP}:9`));
      return packets.filter((packet) => fate(packet) === "for the pipeline" && bench.send(packet).length === 1).length;
    };
    expect([relayed(), relayed()]).toEqual([1_000, 100]);
    expect(bench.drops()).toEqual({ no_rule: 1_100 });
  });

  it("leaves unfinished checksums to the tc hook also in an offloaded flow", () => {
    const segment = tcp(`${CLIENT}:40000`, `${VIP}:80`, "A");
    bench.learn(segment);
    expect(bench.run(segment).verdict).toBe(XDP.tx);
    new DataView(segment.buffer).setUint16(36, foldSum(sumWords(new DataView(segment.buffer), 12, 8) + 6 + 20));
    expect(bench.run(segment).verdict).toBe(XDP.pass);
  });

  it("leaves alone path tests, unfinished checksums, IPv4 addresses in IPv6, and VIPs that are not announced", () => {
    const unfinished = QUERY.slice();
    const view = new DataView(unfinished.buffer);
    view.setUint16(26, foldSum(sumWords(view, 12, 8) + 17 + unfinished.length - 20));
    const mapped = overIpv6(QUERY);
    mapped.set([...new Uint8Array(10), 255, 255, ...QUERY.subarray(16, 20)], 24);
    const packets = [udp(`${CLIENT}:40000`, `${VIP}:${PATH_TEST_PORT}`), unfinished, mapped];
    expect(new Set(packets.map(fate))).toEqual(new Set(["for the pipeline"]));
    bench.program.unlist(VIP as IpAddress);
    expect(bench.run(tcp(`${CLIENT}:40000`, `${VIP}:22`, "S")).verdict).toBe(XDP.pass);
  });
});
