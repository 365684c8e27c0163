/**
 * An adaptive timeout. It is the configured value while responses are fast, and twice the longest recent wait when they
 * are slow. It doubles when it expires for a reason that may be slowness.
 */

/** The limit is this multiple of the longest recent wait. */
const MARGIN = 2;
/** Time in ms in which the longest wait decays to a third. */
const FORGET_MS = 10_000;

export class Patience {
  readonly #leastMs: number;
  readonly #mostMs: number;
  #longestMs = 0;
  #observedAtMs = Number.NEGATIVE_INFINITY;

  /** The limit stays in [leastMs, mostMs]. If `leastMs` is the larger one, it is the limit. */
  constructor(leastMs: number, mostMs: number) {
    this.#leastMs = leastMs;
    this.#mostMs = mostMs;
  }

  limitMs(nowMs: number): number {
    return Math.max(this.#leastMs, Math.round(MARGIN * this.#recentMs(nowMs)));
  }

  /** Records the duration of a successful wait. After a timeout, pass the limit itself, which doubles it. */
  waited(waitMs: number, nowMs: number): void {
    if (MARGIN * waitMs <= this.#leastMs) return; // the usual case
    this.#longestMs = Math.min(this.#mostMs / MARGIN, Math.max(waitMs, this.#recentMs(nowMs)));
    this.#observedAtMs = nowMs;
  }

  #recentMs(nowMs: number): number {
    return this.#longestMs * Math.exp(Math.min(0, this.#observedAtMs - nowMs) / FORGET_MS);
  }
}
