/**
 * Detects overload of this MUX. Once per interval it looks at the packets received, and at those lost before the
 * pipeline (Ananta §3.6.2: each MUX watches its own drops). Overload begins after two bad intervals and ends after ten
 * good ones. A short peak therefore does not count, and an attack with pauses does not make the state flap.
 *
 * A capacity that was measured may be too low: a process that stalls for a second loses packets at any load. After half
 * a minute without losses the MUX therefore stops dropping. If it is still overloaded, two intervals detect that.
 */

export interface OverloadInput {
  /** Packets that the pipeline received in the interval. */
  readonly packets: number;
  /** Packets lost before the pipeline, in full sockets and queues. */
  readonly lost: number;
  readonly intervalMs: number;
}

export interface OverloadOptions {
  /** Forwarding capacity in packets/s. 0: unknown; then only losses show overload. */
  readonly packetsPerSecondMax: number;
}

const INTERVALS_IN = 2;
const INTERVALS_OUT = 10;
/** Number of intervals without losses after which a measured capacity expires: 30 s. */
const INTERVALS_WITHOUT_LOSS = 60;
/** An interval is good if its load is below this share of the capacity. */
const GOOD_SHARE = 0.8;

export class OverloadDetector {
  isOverloaded = false;
  /** Packets/s that the MUX may forward: the configured limit, or the rate that it forwarded when losses began. */
  capacity: number;
  readonly #configured: number;
  #bad = 0;
  #good = 0;
  #withoutLoss = 0;

  constructor({ packetsPerSecondMax }: OverloadOptions) {
    this.#configured = packetsPerSecondMax;
    this.capacity = packetsPerSecondMax;
  }

  observe({ packets, lost, intervalMs }: OverloadInput): void {
    const perSecond = ((packets + lost) * 1_000) / intervalMs;
    const isBad = lost > 0 || (this.#configured > 0 && perSecond > this.#configured);
    const isGood = lost === 0 && (this.capacity === 0 || perSecond < this.capacity * GOOD_SHARE);
    this.#bad = isBad ? this.#bad + 1 : 0;
    this.#good = isGood ? this.#good + 1 : 0;
    this.#withoutLoss = lost === 0 ? this.#withoutLoss + 1 : 0;
    if (isBad && this.#configured === 0) this.capacity = Math.max(1, (packets * 1_000) / intervalMs);
    const isDoubtful = this.#configured === 0 && this.#withoutLoss >= INTERVALS_WITHOUT_LOSS;
    this.isOverloaded = this.isOverloaded ? this.#good < INTERVALS_OUT && !isDoubtful : this.#bad >= INTERVALS_IN;
  }
}
