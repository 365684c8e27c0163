/**
 * [pure] Keeps a MUX that starts from taking a view that is older than the one on its disk. A replica without a
 * majority may be hours behind, and after a power cut each lacks the newest entries until there is a leader.
 */
import { comparePositions, type Position } from "../../lib/dataplane/projection-receiver.js";

/**
 * Time in ms for which a majority must work before its older view counts. The MUX has found the leader by then, so the
 * site was made again under the same id.
 */
const TRUST_AFTER_MS = 5_000;
/** Age in ms up to which a replica's proof of a majority is current. */
const QUORUM_AGE_MAX_MS = 1_000;

export class ViewFloor {
  #position: Position | null = null;
  #quorumSinceMs: number | null = null;
  #hasRefused = false;

  /** True while the MUX waits for a newer view than the one it was sent. */
  get hasRefused(): boolean {
    return this.#hasRefused && this.#position !== null;
  }

  /** `position` is that of the view on disk; null: there is none that can be used. */
  set(position: Position | null): void {
    this.#position = position;
  }

  /** Call with every heartbeat of the active replica. */
  beat(quorumAgeMs: number, nowMs: number): void {
    this.#quorumSinceMs = quorumAgeMs > QUORUM_AGE_MAX_MS ? null : (this.#quorumSinceMs ?? nowMs);
    if (nowMs - (this.#quorumSinceMs ?? nowMs) >= TRUST_AFTER_MS) this.#position = null;
  }

  /** Returns true if the view may be put in force. All later ones then may. */
  admit(view: Position): boolean {
    if (this.#position !== null && comparePositions(view, this.#position) < 0) this.#hasRefused = true;
    else this.#position = null;
    return this.#position === null;
  }
}
