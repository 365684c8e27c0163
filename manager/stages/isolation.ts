/**
 * [pure] Decides which VIP all MUXes withdraw, and when, from the reports of overloaded MUXes (the black hole of Ananta
 * §3.6.2). Each MUX first limits VIPs to their fair shares. A VIP is withdrawn only if MUXes stay overloaded
 * nevertheless.
 *     above twice its share on an overloaded MUX, in every report for AFTER_MS  ->  withdrawn, the worst first
 *     its withdrawal expires (deadline in the log)  ->  announced again; if it returns within an hour, the next
 *                                                       withdrawal is longer (`state/overload-backoff`)
 *     step --decision--> outstanding: no step decides --committed or refused--> step
 * (O1) A VIP is withdrawn only because of its own traffic: for all of AFTER_MS it is among the top talkers of an
 * overloaded MUX and far above its share. A MUX that no longer reports is no evidence, and neither is the flood of
 * another VIP.
 * (O2) One VIP is withdrawn at a time, with AFTER_MS in between, so that the effect of one is visible before the next.
 * A decision has no effect before it is committed. Until its outcome is known, there is no other decision. A refused
 * one changes nothing.
 * (O3) At most a tenth of the VIPs, but at least one, may be withdrawn at once. Withdrawals by operators count too.
 * (O4) The state machine sets the duration from the number of earlier withdrawals. A VIP with `action: none` is
 * never withdrawn.
 */
import type { VipId } from "../../lib/core/brands.js";
import type { TopTalker } from "../../lib/dataplane/contract.js";

/** Load of one MUX. It counts only while it is recent. */
export interface OverloadReport {
  readonly mux: string;
  readonly bootId: string;
  readonly isOverloaded: boolean;
  /** Rate of all packets that arrive at the MUX. */
  readonly packetsPerSecond: number;
  /** Rate in packets/s that the MUX can forward; 0: unknown. */
  readonly capacity: number;
  /** VIPs with the highest rates, at most `TALKERS_MAX`. */
  readonly topTalkers: readonly TopTalker[];
}

export const TALKERS_MAX = 10;

/**
 * Time in ms for which a VIP must be above its share: four reports of each MUX, so that a short burst does not count.
 */
const AFTER_MS = 2_000;
/** Minimum ratio of a VIP's rate to its share for a withdrawal. Below it the VIP may just be a busy service. */
const EXCESS_MIN = 2;
/** Maximum number of withdrawn VIPs: one in this many (O3). */
const WITHDRAWN_ONE_IN = 10;

/** Committed state of the VIPs. */
export interface IsolationFacts {
  /** False if the VIP does not exist, is never withdrawn, or is withdrawn already. */
  readonly mayWithdraw: (vipId: VipId) => boolean;
  readonly vips: number;
  /** Number of VIPs that are withdrawn now, for overload or by operators. */
  readonly withdrawn: number;
}

export interface Withdraw {
  readonly vipId: VipId;
  /** Names of the overloaded MUXes that report the VIP. */
  readonly muxes: readonly string[];
  readonly packetsPerSecond: number;
  readonly share: number;
  /** Total packets/s that arrive at these MUXes. `capacity` is the total they can forward; 0 if one is unknown. */
  readonly arriving: number;
  readonly capacity: number;
}

interface Excess {
  readonly reports: OverloadReport[];
  packetsPerSecond: number;
  share: number;
}

export class Isolation {
  /** Time in ms since which each VIP has been above its share without a break (O1). */
  readonly #sinceMs = new Map<VipId, number>();
  /** Decision that is neither committed nor refused yet (O2). */
  #outstanding: Withdraw | null = null;
  #lastAtMs = Number.NEGATIVE_INFINITY;

  /**
   * Returns the VIP to withdraw, or null. `reports`: the newest recent report of every live MUX. Call it at least twice
   * in AFTER_MS, and call `committed` or `refused` after each decision.
   */
  step(reports: readonly OverloadReport[], facts: IsolationFacts, nowMs: number): Withdraw | null {
    const excesses = excessesOf(reports);
    for (const vipId of this.#sinceMs.keys()) if (!excesses.has(vipId)) this.#sinceMs.delete(vipId);
    for (const vipId of excesses.keys()) if (!this.#sinceMs.has(vipId)) this.#sinceMs.set(vipId, nowMs);
    if (this.#outstanding !== null || nowMs - this.#lastAtMs < AFTER_MS) return null; // (O2)
    if (facts.withdrawn >= Math.max(1, Math.floor(facts.vips / WITHDRAWN_ONE_IN))) return null; // (O3)
    let worst: Withdraw | null = null;
    for (const [vipId, { reports: by, packetsPerSecond, share }] of excesses) {
      if (nowMs - this.#sinceMs.get(vipId)! < AFTER_MS) continue; // set above
      if (worst !== null && packetsPerSecond - share <= worst.packetsPerSecond - worst.share) continue;
      if (!facts.mayWithdraw(vipId)) continue; // (O4)
      worst = {
        vipId,
        muxes: by.map(({ mux }) => mux),
        packetsPerSecond,
        share,
        arriving: sum(by.map((report) => report.packetsPerSecond)),
        capacity: by.some(({ capacity }) => capacity === 0) ? 0 : sum(by.map(({ capacity }) => capacity)),
      };
    }
    this.#outstanding = worst;
    return worst;
  }

  /** Notes that the last decision is committed. */
  committed(nowMs: number): void {
    if (this.#outstanding === null) return;
    this.#sinceMs.delete(this.#outstanding.vipId);
    this.#outstanding = null;
    this.#lastAtMs = nowMs;
  }

  /** Notes that the last decision was refused, or that its outcome is unknown. The next one waits for AFTER_MS too. */
  refused(nowMs: number): void {
    if (this.#outstanding === null) return;
    this.#outstanding = null;
    this.#lastAtMs = nowMs;
  }
}

const sum = (numbers: readonly number[]): number => numbers.reduce((total, number) => total + number, 0);

/** Returns the VIPs far above their share, with the sums over all overloaded MUXes that report them. */
function excessesOf(reports: readonly OverloadReport[]): ReadonlyMap<VipId, Excess> {
  const excesses = new Map<VipId, Excess>();
  for (const report of reports) {
    if (!report.isOverloaded) continue;
    for (const { vipId, packetsPerSecond, share } of report.topTalkers) {
      if (packetsPerSecond < share * EXCESS_MIN || packetsPerSecond <= share) continue;
      const excess = excesses.getOrInsert(vipId, { reports: [], packetsPerSecond: 0, share: 0 });
      excess.reports.push(report);
      excess.packetsPerSecond += packetsPerSecond;
      excess.share += share;
    }
  }
  return excesses;
}
