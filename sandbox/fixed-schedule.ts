/** Schedule of one requester: fixed times, a period apart, independent of how long the answers take. */
export class FixedSchedule {
  readonly #firstMs: number;
  readonly #periodMs: number;

  /** `periodMs` 0: a request may start at any time. */
  constructor(firstMs: number, periodMs: number) {
    this.#firstMs = firstMs;
    this.#periodMs = periodMs;
  }

  /** Returns the time in ms until the next request. Times that have passed are skipped. */
  untilNextMs(nowMs: number): number {
    if (nowMs <= this.#firstMs) return this.#firstMs - nowMs;
    if (this.#periodMs === 0) return 0;
    const sinceLast = (nowMs - this.#firstMs) % this.#periodMs;
    return this.#periodMs - sinceLast;
  }
}
