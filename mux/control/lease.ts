/**
 * [pure] The MUX's view of its own lease. The leader counts a MUX as live from the acknowledgements that it receives.
 * The MUX must know by itself, and earlier, when the leader may stop waiting for it.
 *
 *     MUX      ack 7 sent ......... heartbeat "7 confirmed" ......................... lease over
 *              |<-------------------------- leaseMs ------------------------------------>|
 *     leader     ack 7 received |<------------- leaseMs + withdrawal + margin ------------------>| may count it as lost
 *
 * (L1) The lease begins when the confirmed renewal was *sent*, by the monotonic clock. It therefore never ends later
 * than the leader assumes, whatever delays the network had.
 * (L2) An expired lease alone does not make the MUX withdraw its routes: without Managers nobody can have granted
 * anything new, and the tables in force stay right. The lease is lost as soon as a heartbeat proves that a quorum
 * worked after the expiry, under a leader that has led for at least one lease. A younger leader cannot have declared
 * any MUX lost.
 * (L3) A MUX that lags the log for longer than a lease stops renewing, so that the others need not wait for it for
 * ever.
 */
import type { LogIndex } from "../../lib/core/brands.js";

/** Maximum number of unconfirmed renewals that are remembered: 8 s, or four leases, at one renewal per ms. */
const RENEWALS_MAX = 8_192;

export type LeaseState =
  /** No renewal has been confirmed yet. */
  | "none"
  | "held"
  /** Expired, and nothing proves that the Managers have worked since. The MUX keeps forwarding and announcing (L2). */
  | "over"
  /** Expired, and a quorum has worked since. The MUX withdraws its routes if a peer takes over (`peers/cover.ts`). */
  | "lost";

export class Lease {
  readonly #leaseMs: number;
  /** Time in ms at which renewal n was sent, at index n % RENEWALS_MAX. */
  readonly #sentAtMs = new Float64Array(RENEWALS_MAX);
  #newest = 0;
  #confirmed = 0;
  #expiresAtMs = Number.NEGATIVE_INFINITY;
  /** Latest time in ms at which a quorum is known to have worked. */
  #quorumSeenAtMs = Number.NEGATIVE_INFINITY;
  #lag: { readonly index: LogIndex; readonly sinceMs: number } | null = null;

  constructor(leaseMs: number) {
    this.#leaseMs = leaseMs;
  }

  /** Returns the number of the renewal that is sent now. Numbers begin with 1. */
  renew(nowMs: number): number {
    this.#newest++;
    this.#sentAtMs[this.#newest % RENEWALS_MAX] = nowMs;
    return this.#newest;
  }

  /** Handles a heartbeat of any replica. */
  beat(
    beat: { readonly confirmedRenewal: number; readonly quorumAgeMs: number; readonly leadingMs: number },
    nowMs: number,
  ): void {
    if (beat.leadingMs >= this.#leaseMs) {
      this.#quorumSeenAtMs = Math.max(this.#quorumSeenAtMs, nowMs - beat.quorumAgeMs); // (L2)
    }
    const { confirmedRenewal } = beat;
    if (confirmedRenewal <= this.#confirmed || confirmedRenewal > this.#newest) return; // old, or unknown
    this.#confirmed = confirmedRenewal;
    // The send time of this renewal has been overwritten. A newer renewal will be confirmed.
    if (this.#newest - confirmedRenewal >= RENEWALS_MAX) return;
    this.#expiresAtMs = this.#sentAtMs[confirmedRenewal % RENEWALS_MAX]! + this.#leaseMs; // (L1); the slot is in range
  }

  state(nowMs: number): LeaseState {
    if (this.#expiresAtMs === Number.NEGATIVE_INFINITY) return "none";
    if (nowMs < this.#expiresAtMs) return "held";
    return this.#quorumSeenAtMs > this.#expiresAtMs ? "lost" : "over"; // (L2)
  }

  /**
   * Compares the index in force here with the one that a replica has applied. Call with every heartbeat and after every
   * update.
   */
  compare(inForce: LogIndex, applied: LogIndex, nowMs: number): void {
    if (this.#lag !== null && inForce >= this.#lag.index) this.#lag = null;
    if (this.#lag === null && inForce < applied) this.#lag = { index: applied, sinceMs: nowMs };
  }

  /** Forgets the lag that `compare` has measured: log indexes before and after a restore are unrelated. */
  newEpoch(): void {
    this.#lag = null;
  }

  /** False if this MUX has lagged the log for longer than a lease (L3). */
  mayRenew(nowMs: number): boolean {
    return this.#lag === null || nowMs - this.#lag.sinceMs <= this.#leaseMs;
  }

  /** Returns the remaining time in ms, 0 after expiry. */
  leftMs(nowMs: number): number {
    return Math.max(0, this.#expiresAtMs - nowMs);
  }
}
