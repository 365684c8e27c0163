/**
 * Fairness of one MUX: measures the demand of every VIP in each interval, detects overload, and sets how much of each
 * VIP is dropped. It also reports the VIPs with the most excess, from which the Managers choose one to withdraw.
 *
 *     counters of VIPs -> rates -> overloaded? -> shares -> drop thresholds, which the pipeline reads for every packet
 *
 * Packets that were lost before the pipeline count as demand too, in proportion to the packets received for each VIP.
 * Demand is therefore higher than what the pipeline received. If packets are lost, shares are below it even without a
 * configured limit.
 *
 * A configured limit holds for all packets. A capacity that follows from losses is that of the process, so it does not
 * limit the packets that the kernel forwards by itself, or that it has tagged as urgent.
 */
import type { TopTalker } from "../../lib/dataplane/contract.js";
import type { VipTable } from "../dataplane/vip-table.js";
import { dropThreshold, fairShares } from "./fair-share.js";
import { OverloadDetector, type OverloadOptions } from "./overload.js";

/**
 * Interval in ms: long enough to measure a rate, and short enough that five intervals pass before an operator is
 * alerted.
 */
export const FAIRNESS_INTERVAL_MS = 500;

/** Load of this MUX. */
export interface Load {
  readonly isOverloaded: boolean;
  readonly packetsPerSecond: number;
  readonly capacity: number;
  /** The VIPs with the most packets above their fair share, largest excess first; at most ten. */
  readonly topTalkers: readonly TopTalker[];
}

/** Packets of a VIP in one interval. `unlimited`: urgent ones and the kernel's, if no limit is configured. */
interface Count {
  readonly slot: number;
  readonly limited: number;
  readonly unlimited: number;
}

/** Maximum number of VIPs in a report (`MuxOverload.top_talkers`). */
const TALKERS_MAX = 10;

export class Fairness {
  report: Load = { isOverloaded: false, packetsPerSecond: 0, capacity: 0, topTalkers: [] };
  readonly #vips: VipTable;
  readonly #detector: OverloadDetector;
  readonly #limitsKernel: boolean;
  /** Packet counts and VIP of each slot at the end of the last interval. */
  readonly #totals: Float64Array;
  readonly #inPipeline: Float64Array;
  readonly #vipIds: Uint32Array;
  #atMs: number | null = null;
  #lostBefore = 0;

  constructor(vips: VipTable, options: OverloadOptions) {
    this.#vips = vips;
    this.#detector = new OverloadDetector(options);
    this.#limitsKernel = options.packetsPerSecondMax > 0;
    this.#totals = new Float64Array(vips.capacity);
    this.#inPipeline = new Float64Array(vips.capacity);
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
    const counts = this.#countsSinceLastInterval();
    const lostNow = lost - this.#lostBefore;
    this.#lostBefore = lost;
    const perSecond = (count: number): number => (count * 1_000) / intervalMs;
    const packets = counts.reduce((sum, { limited }) => sum + limited, 0);
    const withLost = packets === 0 ? 1 : (packets + lostNow) / packets;
    const demands = counts.map(({ slot, limited }) => ({
      packetsPerSecond: perSecond(limited) * withLost,
      weight: this.#vips.weights[slot]!,
    }));
    this.#detector.observe({ packets, lost: lostNow, intervalMs });
    const { isOverloaded, capacity } = this.#detector;
    const shares = isOverloaded
      ? fairShares(demands, capacity)
      : demands.map(({ packetsPerSecond }) => packetsPerSecond);
    counts.forEach(({ slot }, i) => {
      this.#vips.setDropThreshold(slot, dropThreshold(demands[i]!.packetsPerSecond, shares[i]!), this.#limitsKernel);
    });
    const topTalkers = counts
      .map(({ slot, unlimited }, i) => ({
        vipId: this.#vips.vipId(slot),
        packetsPerSecond: demands[i]!.packetsPerSecond + perSecond(unlimited),
        share: shares[i]! + perSecond(unlimited),
      }))
      .sort(
        (a, b) =>
          b.packetsPerSecond - b.share - (a.packetsPerSecond - a.share) || b.packetsPerSecond - a.packetsPerSecond,
      )
      .slice(0, TALKERS_MAX);
    const all = counts.reduce((sum, { unlimited }) => sum + unlimited, packets + lostNow);
    this.report = { isOverloaded, packetsPerSecond: perSecond(all), capacity, topTalkers };
  }

  /** Returns the counts of the VIPs that had packets, and ends the drops of the others. */
  #countsSinceLastInterval(): readonly Count[] {
    const vips = this.#vips;
    const counts: Count[] = [];
    for (let slot = 0; slot < vips.capacity; slot++) {
      if (!vips.isUsed(slot)) continue;
      const isNew = this.#vipIds[slot] !== vips.vipId(slot);
      const [total, inPipeline] = [vips.packetsOf(slot), vips.packets[slot]! - vips.urgentPackets[slot]!];
      const all = isNew ? total : total - this.#totals[slot]!;
      const ofPipeline = inPipeline - (isNew ? 0 : this.#inPipeline[slot]!);
      this.#vipIds[slot] = vips.vipId(slot);
      this.#totals[slot] = total;
      this.#inPipeline[slot] = inPipeline;
      const limited = this.#limitsKernel ? all : ofPipeline;
      if (all === 0) vips.setDropThreshold(slot, 0, this.#limitsKernel);
      else counts.push({ slot, limited, unlimited: all - limited });
    }
    return counts;
  }
}
