/**
 * Accepts each message of a MUX only once (F2 of `fastpath-message.ts`). Messages may arrive in another order: for the
 * newest incarnation of each MUX, the last `WINDOW` sequence numbers are stored, as in IPsec (RFC 4303 §3.4.3).
 *
 * The memory is limited to one record per MUX of the pool.
 */
const WINDOW = 1_024;

interface Seen {
  incarnation: number;
  highest: number;
  /** Sequence numbers in (highest - WINDOW, highest], each at index number % WINDOW. */
  readonly marks: Float64Array;
}

export class ReplayWindow {
  readonly #seen = new Map<number, Seen>();

  /**
   * Checks and records a message. "stale": it has an older incarnation, or is too old to be distinguished from a
   * repetition. Call only for messages with a valid signature; otherwise anybody could move the window.
   */
  admit(muxId: number, incarnation: number, sequence: number): "fresh" | "replayed" | "stale" {
    let seen = this.#seen.get(muxId);
    if (seen !== undefined && incarnation < seen.incarnation) return "stale";
    if (seen === undefined || incarnation > seen.incarnation) {
      seen = { incarnation, highest: 0, marks: new Float64Array(WINDOW) };
      this.#seen.set(muxId, seen);
    }
    if (sequence < 1 || sequence <= seen.highest - WINDOW) return "stale";
    const index = sequence % WINDOW;
    if (seen.marks[index] === sequence) return "replayed";
    seen.marks[index] = sequence;
    seen.highest = Math.max(seen.highest, sequence);
    return "fresh";
  }

  /** Removes MUXes that have left for good. Their ids are not used again. */
  keepOnly(isKnown: (muxId: number) => boolean): void {
    for (const muxId of this.#seen.keys()) if (!isKnown(muxId)) this.#seen.delete(muxId);
  }
}
