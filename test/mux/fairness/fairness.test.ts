import { describe, expect, it } from "vitest";
import { createRandom } from "../../../lib/core/random.js";
import { dropThreshold, fairShares, type Demand } from "../../../mux/fairness/fair-share.js";
import { Fairness } from "../../../mux/fairness/fairness.js";
import { HeavyHitters } from "../../../mux/fairness/heavy-hitters.js";
import { OverloadDetector } from "../../../mux/fairness/overload.js";
import type { KernelTables } from "../../../mux/dataplane/offload/kernel-tables.js";
import { VipTable } from "../../../mux/dataplane/vip-table.js";
import { formatWords } from "../../../lib/packet/address-words.js";
import { MAPPED_WORD } from "../../../lib/packet/header.js";
import { SEED } from "../../packet/packet-kit.js";

describe("fair shares", () => {
  const rows = [
    { asks: [10, 20, 200], weights: [1, 1, 1], capacity: 100, then: [10, 20, 70] },
    { asks: [100, 100], weights: [1, 3], capacity: 100, then: [25, 75] },
    { asks: [10, 10], weights: [1, 1], capacity: 100, then: [10, 10] },
    { asks: [], weights: [], capacity: 100, then: [] },
    { asks: [50, 500, 500], weights: [1, 1, 2], capacity: 350, then: [50, 100, 200] },
  ] as const;
  it.each(rows)("of $capacity for $asks with weights $weights are $then", ({ asks, weights, capacity, then }) => {
    const demands = asks.map((packetsPerSecond, i): Demand => ({ packetsPerSecond, weight: weights[i]! }));
    expect(fairShares(demands, capacity)).toEqual(then);
  });

  it("are max-min: no VIP could have more without taking from one that has less for its weight", () => {
    const random = createRandom(SEED);
    for (let round = 0; round < 500; round++) {
      const demands = Array.from({ length: 1 + random.below(20) }, (): Demand => {
        return { packetsPerSecond: random.below(1_000), weight: 1 + random.below(5) };
      });
      const capacity = 1 + random.below(5_000);
      const shares = fairShares(demands, capacity);
      const sum = shares.reduce((a, b) => a + b, 0);
      expect(sum, `seed ${SEED} round ${round}`).toBeLessThanOrEqual(capacity + 1e-6);
      const unmet = demands.flatMap(({ packetsPerSecond, weight }, i) =>
        shares[i]! < packetsPerSecond - 1e-9 ? [shares[i]! / weight] : [],
      );
      if (unmet.length === 0) continue;
      expect(sum).toBeCloseTo(capacity, 3);
      const level = Math.max(...shares.map((share, i) => share / demands[i]!.weight));
      for (const one of unmet) expect(one).toBeCloseTo(level, 6);
    }
  });

  it("become a drop probability", () => {
    expect([dropThreshold(100, 100), dropThreshold(100, 25) / 2 ** 31, dropThreshold(100, 0)]).toEqual([
      0, 0.75, 0x7fff_ffff,
    ]);
  });
});

describe("overload", () => {
  it("begins after two bad intervals, and ends after ten good ones", () => {
    const detector = new OverloadDetector({ packetsPerSecondMax: 1_000 });
    const see = (packets: number): boolean => {
      detector.observe({ packets, lost: 0, intervalMs: 500 });
      return detector.isOverloaded;
    };
    expect([see(900), see(100), see(900), see(900)]).toEqual([false, false, false, true]);
    expect(Array.from({ length: 9 }, () => see(300))).not.toContain(false);
    // 900 a second is not a good interval, so the count begins again
    expect([see(450), see(300)]).toEqual([true, true]);
    expect(Array.from({ length: 9 }, () => see(300)).at(-1)).toBe(false);
  });

  it("derives its capacity from the packets forwarded while others were lost", () => {
    const detector = new OverloadDetector({ packetsPerSecondMax: 0 });
    detector.observe({ packets: 5_000, lost: 0, intervalMs: 500 });
    expect([detector.isOverloaded, detector.capacity]).toEqual([false, 0]);
    detector.observe({ packets: 400, lost: 100, intervalMs: 500 });
    detector.observe({ packets: 500, lost: 100, intervalMs: 500 });
    expect([detector.isOverloaded, detector.capacity]).toEqual([true, 1_000]);
  });
});

describe("a MUX without a configured limit", () => {
  const INTERVAL_MS = 500;
  type Row = readonly [packets: readonly number[], lost: number];
  /** Simulates intervals in which VIPs 1..n get this number of packets, and some are lost at the input. */
  function feeder(fairness: Fairness, vips: VipTable): (rows: readonly Row[]) => void {
    let [lost, nowMs] = [0, 0];
    fairness.tick(nowMs, lost);
    return (rows) => {
      for (const [packets, lostNow] of rows) {
        packets.forEach((count, slot) => (vips.packets[slot]! += count));
        lost += lostNow;
        fairness.tick((nowMs += INTERVAL_MS), lost);
      }
    };
  }
  const vipsOf = (count: number): VipTable => {
    const vips = new VipTable(count);
    for (let id = 1; id <= count; id++) vips.put(id, Int32Array.of(0, 0, 0xffff, id), 1);
    return vips;
  };

  it("drops packets only of the flooding VIP when packets are lost at its input", () => {
    const vips = vipsOf(3);
    const fairness = new Fairness(vips, { packetsPerSecondMax: 0 });
    const flood = [[50, 100, 850], 500] as const;
    feeder(fairness, vips)([flood, flood]);
    const { isOverloaded, capacity, packetsPerSecond, topTalkers } = fairness.report;
    expect({ isOverloaded, capacity, packetsPerSecond }).toEqual({
      isOverloaded: true,
      capacity: 2_000,
      packetsPerSecond: 3_000,
    });
    // The three request 150, 300 and 2,550; of 2,000 the third gets 1,550.
    expect(topTalkers[0]).toMatchObject({ vipId: 3, share: 1_550 });
    expect(topTalkers[0]!.packetsPerSecond).toBeCloseTo(2_550);
    const [first, second, third] = [...vips.dropThresholds].map((threshold) => threshold / 2 ** 31);
    expect([first, second]).toEqual([0, 0]);
    expect(third).toBeCloseTo(1 - 1_550 / 2_550);
  });

  it("charges no losses to urgent packets, which do not wait with a flood", () => {
    const vips = vipsOf(2);
    const fairness = new Fairness(vips, { packetsPerSecondMax: 0 });
    const feed = feeder(fairness, vips);
    for (let interval = 0; interval < 2; interval++) {
      vips.urgentPackets[0]! += 4_000;
      feed([[[4_000, 3_500], 70_000]]);
    }
    expect(fairness.report.topTalkers).toEqual([
      { vipId: 2, packetsPerSecond: 147_000, share: 7_000 },
      { vipId: 1, packetsPerSecond: 8_000, share: 8_000 },
    ]);
    expect(vips.dropThresholds[0]).toBe(0);
  });

  it("drops nothing without losses, and stops when they have stopped", () => {
    const vips = vipsOf(1);
    const fairness = new Fairness(vips, { packetsPerSecondMax: 0 });
    const feed = feeder(fairness, vips);
    feed([
      [[100_000], 0],
      [[100_000], 0],
    ]);
    expect(fairness.report.isOverloaded).toBe(false);
    const lossy: Row = [[1_000], 100];
    feed([lossy, lossy]);
    expect(vips.dropThresholds[0]).toBeGreaterThan(0);
    feed(Array.from({ length: 10 }, (): Row => [[500], 0]));
    expect([fairness.report.isOverloaded, vips.dropThresholds[0]]).toEqual([false, 0]);
  });

  /** Three VIPs. The kernel forwards 100,000 packets for the first in each interval; `drops` are its thresholds. */
  function withKernel(packetsPerSecondMax: number): { fairness: Fairness; vips: VipTable; drops: number[] } {
    const drops = [0, 0, 0];
    const forwarded = [7, 7, 7]; // for the former VIPs of these slots
    const kernel: Partial<KernelTables> = {
      vipPackets: (slot) => forwarded[slot]!,
      vipBytes: () => 0,
      setDrop: (slot, threshold) => void (drops[slot] = threshold),
    };
    const vips = new VipTable(3, kernel as KernelTables);
    for (let id = 1; id <= 3; id++) vips.put(id, Int32Array.of(0, 0, 0xffff, id), 1);
    const fairness = new Fairness(vips, { packetsPerSecondMax });
    const feed = feeder(fairness, vips);
    for (let interval = 0; interval < 2; interval++) {
      forwarded[0]! += 100_000;
      feed([[[0, 150, 850], 500]]);
    }
    return { fairness, vips, drops };
  }

  it("does not limit what the kernel forwards when its process loses packets", () => {
    const { fairness, vips, drops } = withKernel(0);
    expect(fairness.report).toMatchObject({ isOverloaded: true, capacity: 2_000, packetsPerSecond: 203_000 });
    expect(fairness.report.topTalkers.map(({ vipId, share }) => [vipId, share])).toEqual([
      [3, 1_550],
      [1, 200_000],
      [2, 450],
    ]);
    expect([...vips.dropThresholds].map((threshold) => threshold > 0)).toEqual([false, false, true]);
    expect(drops).toEqual([0, 0, 0]);
  });

  it("differs in this from a MUX with a limit", () => {
    expect(withKernel(50_000).drops.map((threshold) => threshold > 0)).toEqual([true, false, false]);
  });

  // A stall at a low load looks like a low capacity. The load that follows must not be limited to it for ever.
  it("forwards all packets again half a minute after a stall, although its load has grown since", () => {
    const vips = vipsOf(1);
    const fairness = new Fairness(vips, { packetsPerSecondMax: 0 });
    const feed = feeder(fairness, vips);
    const stall: Row = [[100], 10];
    feed([stall, stall]);
    feed(Array.from({ length: 60 }, (): Row => [[50_000], 0]));
    expect([fairness.report.isOverloaded, vips.dropThresholds[0]]).toEqual([false, 0]);
  });
});

describe("heavy hitters", () => {
  it("are all in the sketch, and counts have the guaranteed error bound, compared with exact counts", () => {
    const random = createRandom(SEED);
    const sketch = new HeavyHitters(20);
    const exact = new Map<string, number>();
    for (let i = 0; i < 20_000; i++) {
      // A few clients send much to two VIPs, many others little. Clients of both families differ in only one word.
      const isHeavy = random.below(3) === 0;
      const vipId = 1 + random.below(2);
      const word = isHeavy ? random.below(3) : 100 + random.below(5_000);
      const isIpv6 = random.below(2) === 0;
      const words: readonly [number, number, number, number] = isIpv6
        ? [0x2001_0db8, word, 0, 7]
        : [0, 0, MAPPED_WORD, word];
      sketch.add(vipId, ...words);
      const key = `${vipId} ${formatWords(...words)}`;
      exact.set(key, (exact.get(key) ?? 0) + 1);
    }
    const found = new Map(sketch.top(20).map((hitter) => [`${hitter.vipId} ${hitter.client}`, hitter]));
    expect(found.size).toBe(20);
    for (const [key, count] of exact) {
      const hitter = found.get(key);
      if (count > sketch.total / 20) expect(hitter, `seed ${SEED}: ${key}`).toBeDefined();
      if (hitter === undefined) continue;
      expect(hitter.count).toBeGreaterThanOrEqual(count);
      expect(hitter.count - hitter.error).toBeLessThanOrEqual(count);
    }
    const before = sketch.top(20);
    sketch.fade();
    expect(sketch.total).toBe(10_000);
    const halves = before
      .filter(({ count }) => count >= 2)
      .map((hitter) => {
        return { ...hitter, count: Math.floor(hitter.count / 2), error: Math.floor(hitter.error / 2) };
      });
    expect(new Set(sketch.top(20))).toEqual(new Set(halves));
  });
});
