/**
 * [pure] Keeps a starting MUX from accepting a view that is older than the one on its disk. A replica without a quorum
 * may be hours behind, and after a power cut all replicas lack the newest entries until a leader is elected.
 */
import { comparePositions, type Position } from "../../lib/dataplane/projection-receiver.js";

/**
 * Time in ms for which a quorum must work before an older view is accepted. The MUX has found the leader by then, so
 * the older view means that the site was recreated with the same cluster id.
 */
const TRUST_AFTER_MS = 5_000;
/** Maximum `quorumAgeMs` of a heartbeat that still proves a working quorum. */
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

  /** Returns true if the view may be put in force. After the first such view, all views are admitted. */
  admit(view: Position): boolean {
    if (this.#position !== null && comparePositions(view, this.#position) < 0) this.#hasRefused = true;
    else this.#position = null;
    return this.#position === null;
  }
}
