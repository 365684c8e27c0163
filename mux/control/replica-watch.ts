/**
 * [pure] Decides which of the connected replicas the MUX should follow. The best is the leader: grants wait for the
 * MUX's acknowledgement, and the path through a follower is longer. The worst is a replica that is cut off from the
 * others, although it sends heartbeats. The decision uses what replicas report about themselves: their applied index,
 * and when they last saw a working quorum.
 */
import type { LogIndex } from "../../lib/core/brands.js";

/** The MUX switches to the standby replica when the active one has lagged behind it for this time in ms. */
const BEHIND_MS = 300;
/**
 * Time in ms without a quorum after which the standby replica is exchanged for another one, which may have a quorum.
 */
const CUT_OFF_MS = 1_000;

/**
 * The MUX leaves a replica that no longer leads after this time in ms without a heartbeat: the leader was replaced
 * because it hangs. Heartbeats are due every 100 ms.
 */
const DEPOSED_SILENCE_MS = 150;

/** Latest report of a replica about itself. */
interface ReplicaProgress {
  readonly atMs: number;
  readonly applied: LogIndex;
  readonly quorumAgeMs: number;
  /** Time in ms by which the next report may be late. */
  readonly pauseMs?: number;
}

type ReplicaAdvice = "switch-over" | "exchange-standby" | null;

/** Reports are stored by stream, so a new connection to a replica starts without one. */
export class ReplicaWatch<Stream extends { readonly address: string }> {
  readonly #progress = new WeakMap<Stream, ReplicaProgress>();
  #behindSinceMs: number | null = null;
  #lastExchangeMs = Number.NEGATIVE_INFINITY;

  reported(stream: Stream, progress: ReplicaProgress): void {
    this.#progress.set(stream, progress);
  }

  /** Returns the applied index that the replica has reported, or 0. */
  appliedOf(stream: Stream): LogIndex {
    return this.#progress.get(stream)?.applied ?? (0 as LogIndex);
  }

  /**
   * Call with every heartbeat of the standby replica. True: the MUX should follow it instead of the active one.
   * `leader` is the address of the newest known leader.
   */
  prefersStandby(active: Stream, standby: Stream, leader: string | null, nowMs: number): boolean {
    const other = this.#progress.get(standby);
    if (leader === null || active.address === leader || other === undefined) return false;
    if (other.quorumAgeMs > BEHIND_MS + (other.pauseMs ?? 0)) return false;
    const { atMs = nowMs, pauseMs = 0 } = this.#progress.get(active) ?? {};
    return standby.address === leader || nowMs - atMs >= DEPOSED_SILENCE_MS + pauseMs;
  }

  activated(): void {
    this.#behindSinceMs = null;
  }

  /** Call with every heartbeat of the active replica. */
  advise(active: Stream, standby: Stream | null, nowMs: number): ReplicaAdvice {
    const own = this.#progress.get(active);
    const other = standby === null ? undefined : this.#progress.get(standby);
    if (own === undefined) return null;
    if (
      other !== undefined &&
      other.applied > own.applied &&
      own.quorumAgeMs > BEHIND_MS &&
      other.quorumAgeMs < own.quorumAgeMs
    ) {
      this.#behindSinceMs ??= nowMs;
      if (nowMs - this.#behindSinceMs >= BEHIND_MS) return "switch-over";
    } else this.#behindSinceMs = null;
    const cutOff = own.quorumAgeMs >= CUT_OFF_MS && other !== undefined && other.quorumAgeMs >= CUT_OFF_MS;
    if (!cutOff || nowMs - this.#lastExchangeMs < CUT_OFF_MS) return null;
    this.#lastExchangeMs = nowMs;
    return "exchange-standby";
  }
}
