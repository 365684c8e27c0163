/**
 * [pure] Adapts the size of batches so that each completes soon. Urgent events, and events of other tenants, must wait
 * for a batch in progress. On a busy machine a batch could take 350 ms and delay all of them, whatever their priority.
 * Larger batches use the log better, so they grow as long as they complete in time.
 */

/**
 * Target duration of a batch in ms. At most two batches are in progress: an urgent event waits for one of them and then
 * needs its own time.
 */
const TARGET_MS = 25;
/** Lowest limit of events per batch. With smaller batches the fixed cost of a log entry would dominate. */
const SIZE_MIN = 128;
/** Fraction by which the limit grows after a full batch that completed in time. */
const GROWTH = 1 / 8;
/** Smallest factor of one reduction, so that a single slow batch at most halves the limit. */
const CUT_MAX = 1 / 2;

export class BatchPace {
  readonly #sizeMax: number;
  #size: number;

  constructor(sizeMax: number) {
    this.#sizeMax = sizeMax;
    this.#size = sizeMax;
  }

  /** Maximum number of events in the next batch. */
  get limit(): number {
    return this.#size;
  }

  /** Records that a batch of `events` completed `tookMs` after it was started. */
  took(events: number, tookMs: number): void {
    // A small batch says nothing about the duration of large ones: if it is slow, the cause is the disk or other load.
    if (tookMs > TARGET_MS && events * 2 >= this.#size)
      this.#size = Math.max(
        Math.min(SIZE_MIN, this.#sizeMax),
        Math.floor(this.#size * Math.max(CUT_MAX, TARGET_MS / tookMs)),
      );
    else if (tookMs <= TARGET_MS && events >= this.#size)
      this.#size = Math.min(this.#sizeMax, Math.ceil(this.#size * (1 + GROWTH)));
  }
}
