/**
 * Fairness of one MUX: measures the demand of every VIP in each interval, detects overload, and sets how much of each
 * VIP is dropped. It also reports the VIPs with the most excess, from which the Managers choose one to withdraw.
 *
 *     counters of VIPs -> rates -> overloaded? -> shares -> drop thresholds, which the pipeline reads for every packet
 *
 * Packets that were lost before the pipeline count as demand too, in proportion to the packets received for each VIP.
 * Demand is therefore higher than what the pipeline received. If packets are lost, shares are below it even without a
 * configured limit.
 */
import type { VipId } from "../../lib/core/brands.js";
import type { VipTable } from "../dataplane/vip-table.js";
import { dropThreshold, fairShares } from "./fair-share.js";
import { OverloadDetector, type OverloadOptions } from "./overload.js";

/**
 * Interval in ms: long enough to measure a rate, and short enough that five intervals pass before an operator is
 * alerted.
 */
export const FAIRNESS_INTERVAL_MS = 500;

interface TopTalker {
  readonly vipId: VipId;
  readonly packetsPerSecond: number;
  /** Packets/s that the VIP may use; equal to its demand while nothing is dropped. */
  readonly share: number;
}

/** Load of this MUX. */
export interface Load {
  readonly isOverloaded: boolean;
  readonly packetsPerSecond: number;
  readonly capacity: number;
  /** Largest excess first, at most ten. */
  readonly topTalkers: readonly TopTalker[];
}

/** Maximum number of VIPs in a report (`MuxOverload.top_talkers`). */
const TALKERS_MAX = 10;

export class Fairness {
  report: Load = { isOverloaded: false, packetsPerSecond: 0, capacity: 0, topTalkers: [] };
  readonly #vips: VipTable;
  readonly #detector: OverloadDetector;
  /** Packet count and VIP of each slot at the end of the last interval. */
  readonly #before: Float64Array;
  readonly #vipIds: Uint32Array;
  #atMs: number | null = null;
  #lostBefore = 0;

  constructor(vips: VipTable, options: OverloadOptions) {
    this.#vips = vips;
    this.#detector = new OverloadDetector(options);
    this.#before = new Float64Array(vips.capacity);
    this.#vipIds = new Uint32Array(vips.capacity);
  }

  /**
   * Call often; it measures once per interval. `lost` is the number of packets lost before the pipeline since the
   * start.
   */
  tick(nowMs: number, lost: number): void {
    if (this.#atMs === null) {
      this.#atMs = nowMs;
      this.#lostBefore = lost;
      return;
    }
    const intervalMs = nowMs - this.#atMs;
    if (intervalMs < FAIRNESS_INTERVAL_MS) return;
    this.#atMs = nowMs;
    const slots: number[] = [];
    const demands: { packetsPerSecond: number; weight: number }[] = [];
    let packets = 0;
    for (let slot = 0; slot < this.#vips.capacity; slot++) {
      if (!this.#vips.isUsed(slot)) continue;
      const vipId = this.#vips.vipId(slot);
      const now = this.#vips.packetsOf(slot);
      const grown = this.#vipIds[slot] === vipId ? now - this.#before[slot]! : now;
      this.#vipIds[slot] = vipId;
      this.#before[slot] = now;
      if (grown === 0) {
        this.#vips.setDropThreshold(slot, 0);
        continue;
      }
      packets += grown;
      slots.push(slot);
      demands.push({ packetsPerSecond: (grown * 1_000) / intervalMs, weight: this.#vips.weights[slot]! });
    }
    const lostNow = lost - this.#lostBefore;
    this.#lostBefore = lost;
    for (const demand of demands) demand.packetsPerSecond *= (packets + lostNow) / packets; // no demand, no packets
    this.#detector.observe({ packets, lost: lostNow, intervalMs });
    const { isOverloaded, capacity } = this.#detector;
    const shares = isOverloaded
      ? fairShares(demands, capacity)
      : demands.map(({ packetsPerSecond }) => packetsPerSecond);
    slots.forEach((slot, i) => {
      this.#vips.setDropThreshold(slot, dropThreshold(demands[i]!.packetsPerSecond, shares[i]!));
    });
    const topTalkers = slots
      .map((slot, i) => ({
        vipId: this.#vips.vipId(slot),
        packetsPerSecond: demands[i]!.packetsPerSecond,
        share: shares[i]!,
      }))
      .sort(
        (a, b) =>
          b.packetsPerSecond - b.share - (a.packetsPerSecond - a.share) || b.packetsPerSecond - a.packetsPerSecond,
      )
      .slice(0, TALKERS_MAX);
    this.report = { isOverloaded, packetsPerSecond: ((packets + lostNow) * 1_000) / intervalMs, capacity, topTalkers };
  }
}
