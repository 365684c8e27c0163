/** Flows keep their member when the pool changes: whatever SYNs come, and however slowly their clients talk. */
import { describe, expect, it } from "vitest";
import type { VipId } from "../../../lib/core/brands.js";
import { NO_FINDINGS } from "../../../mux/dataplane/effective-pools.js";
import { MEMBER_DOWN, MEMBER_DRAINING, type MuxChange, type MuxItem } from "../../../lib/dataplane/mux-items.js";
import { overIpv6, VIP6 } from "../../linux/over-ipv6.js";
import { tcp, udp } from "../../packet/packet-kit.js";
import {
  dip,
  dipItem,
  equalMembers,
  MuxBench,
  poolItem,
  ruleItem,
  SITE,
  SMALL_LAYOUT,
  upsert,
  VIP,
  vipItem,
} from "./mux-kit.js";

const natItem = (vipId: number, dipId: number): MuxItem => ({
  kind: "nat",
  vipId: vipId as VipId,
  protocol: 6,
  port: 2_222,
  dipId: dip(dipId),
});
const pool = (...dipIds: readonly number[]): MuxChange => upsert(poolItem(...equalMembers(...dipIds)));

describe.each([4, 6])("over IPv%i", (family) => {
  const vipId = family === 4 ? 1 : 2;
  let bench: MuxBench;
  /** Member 1 gets all flows. */
  const start = (...rules: readonly MuxItem[]): void => {
    bench = new MuxBench([...SITE, vipItem(2, VIP6), ruleItem(2, 80), ruleItem(2, 53, 17), natItem(vipId, 1)]);
    bench.change(pool(1), ...rules.map(upsert));
  };
  const memberOf = (packet: Uint8Array): number => bench.send(family === 4 ? packet : overIpv6(packet))[0]![19]!;
  const datagram = (port: number): number => memberOf(udp(`198.51.100.7:${port}`, `${VIP}:53`));
  const pass = (seconds: number): void => {
    for (let second = 0; second < seconds; second++) bench.elapse(1_000);
  };

  describe.each([
    { what: "its member has left", port: 80, change: pool(2) },
    {
      what: "its member drains",
      port: 80,
      change: upsert(poolItem({ dipId: dip(1), weight: 0, state: MEMBER_DRAINING }, ...equalMembers(2))),
    },
    { what: "its NAT port leads elsewhere", port: 2_222, change: upsert(natItem(vipId, 2)) },
  ])("an open connection, after $what,", ({ port, change }) => {
    const segment = (flags: string, sequence: number): number =>
      memberOf(tcp("198.51.100.7:40000", `${VIP}:${port}`, flags, { sequence }));
    const open = (): void => {
      start();
      segment("S", 100);
      segment("A", 101);
      bench.change(change);
    };

    it.each([
      { after: "a late SYN", sent: [["S", 100]], next: 101 },
      { after: "a forged SYN", sent: [["S", 77]], next: 101 },
      {
        after: "a forged RST and SYN",
        sent: [
          ["R", 5],
          ["S", 9_000],
        ],
        next: 101,
      },
      {
        after: "its FIN and a late SYN",
        sent: [
          ["FA", 101],
          ["S", 100],
        ],
        next: 102,
      },
    ] as const)("stays after $after", ({ sent, next }) => {
      open();
      for (const [flags, sequence] of sent) segment(flags, sequence);
      expect(segment("A", next)).toBe(1);
      pass(20);
      expect(segment("A", next)).toBe(1);
      expect(bench.mux.telemetry.gauges().flows).toBe(1);
    });

    it.each([
      { how: "without a close", close: null, syn: 9_000, next: 9_001 },
      { how: "after a FIN, with its first segments lost", close: "FA", syn: 9_000, next: 10_461 },
      { how: "after a RST, with the same number", close: "R", syn: 100, next: 101 },
    ])("gives its ports to a new one $how", ({ close, syn, next }) => {
      open();
      if (close !== null) segment(close, 101);
      expect([segment("S", syn), segment("S", syn), segment("A", next), segment("A", 77)]).toEqual([2, 2, 2, 2]);
      expect(bench.mux.telemetry.gauges().flows).toBe(1);
    });
  });

  it("copies of a SYN go to one member when the pool grows, and to another when that one is gone", () => {
    start();
    const syns = (): readonly number[] =>
      Array.from({ length: 12 }, (_, port) => memberOf(tcp(`198.51.100.7:${1_000 + port}`, `${VIP}:80`, "S")));
    syns();
    bench.change(pool(1, 2, 3, 4));
    expect(new Set(syns())).toEqual(new Set([1]));
    bench.change(pool(2));
    expect(new Set(syns())).toEqual(new Set([2]));
  });

  it.each([
    { idleTimeoutMs: undefined, seconds: 230, member: 1 },
    { idleTimeoutMs: 600_000, seconds: 590, member: 1 },
    { idleTimeoutMs: 60_000, seconds: 61, member: 2 },
  ])("a second datagram after $seconds s goes to member $member", ({ idleTimeoutMs, seconds, member }) => {
    start({ ...ruleItem(vipId, 53, 17), ...(idleTimeoutMs === undefined ? {} : { idleTimeoutMs }) });
    datagram(1);
    bench.change(pool(2));
    pass(seconds);
    expect(datagram(1)).toBe(member);
  });

  it("no idle time is cut short, however many different ones there have been", () => {
    start();
    for (let seconds = 300; seconds <= 400; seconds++)
      bench.change(upsert({ ...ruleItem(vipId, 53, 17), idleTimeoutMs: seconds * 1_000 } as MuxItem));
    datagram(1);
    datagram(1);
    bench.change(pool(2));
    pass(399);
    expect(datagram(1)).toBe(1);
  });

  it("a flood of datagrams displaces neither slow clients nor, when it is over, new flows", () => {
    start();
    datagram(1);
    pass(15);
    datagram(1);
    for (let port = 100; port < 1_000; port++) {
      datagram(port);
      bench.elapse(100);
    }
    pass(11);
    datagram(2);
    expect(bench.mux.telemetry.gauges().entries).toMatchObject({ "flows-untrusted": SMALL_LAYOUT.untrustedFlows });
    bench.change(pool(2));
    expect([datagram(1), datagram(2)]).toEqual([1, 1]);
  });

  describe("when the host of member 1 is silent,", () => {
    const failOpen = (item: MuxItem): MuxChange => upsert({ ...item, failOpen: true } as MuxItem);
    const draining = { dipId: dip(1), weight: 0, state: MEMBER_DRAINING } as const;
    const silence = (): void => void bench.mux.tables.useHealth({ ...NO_FINDINGS, silentHosts: new Set([1]) });

    it.each([
      { what: "has left", change: pool(2), isSilentFirst: false },
      { what: "leaves later", change: pool(2), isSilentFirst: true },
      { what: "drains", change: upsert(poolItem(draining, ...equalMembers(2))), isSilentFirst: false },
      { what: "is in a pool that fails open", change: failOpen(poolItem(...equalMembers(1, 2))), isSilentFirst: false },
    ])("its datagrams move and its connections stay, if it $what", ({ change, isSilentFirst }) => {
      start({ ...dipItem(1), hostId: 1 } as MuxItem);
      const segment = (flags: string): number => memberOf(tcp("198.51.100.7:40000", `${VIP}:80`, flags));
      expect([datagram(1), datagram(1), segment("S"), segment("A")]).toEqual([1, 1, 1, 1]);
      if (isSilentFirst) silence();
      bench.change(change);
      if (!isSilentFirst) silence();
      expect([datagram(1), segment("A")]).toEqual([2, 1]);
    });
  });

  it("datagrams that went to a dead member while all were down leave it when another one is up", () => {
    const down = (dipId: number) => ({ dipId: dip(dipId), weight: 1, state: MEMBER_DOWN }) as const;
    start({ ...poolItem(down(1)), failOpen: true } as MuxItem);
    expect([datagram(1), datagram(1)]).toEqual([1, 1]);
    bench.change(upsert({ ...poolItem(down(1), ...equalMembers(2)), failOpen: true } as MuxItem));
    expect(datagram(1)).toBe(2);
  });
});
