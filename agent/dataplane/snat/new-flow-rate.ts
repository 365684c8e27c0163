/** Time constant in ms of the smoothed rate: flows from a second ago have a weight of 37 %. */
const SMOOTHING_MS = 1_000;

/**
 * Rate of new flows per second. It is smoothed, but rises at once with a burst: n flows show a rate of at least n - 2
 * sqrt(n), because chance rarely explains more (Poisson, two standard deviations). The agent can therefore request the
 * ports for a burst within its first tenth of a second.
 */
export class NewFlowRate {
  /** Number of new flows since the start. The owner increments it. */
  flows = 0;
  #sampledFlows = 0;
  #sampledAtMs: number;
  #perSecond = 0;

  constructor(nowMs: number) {
    this.#sampledAtMs = nowMs;
  }

  /** Updates and returns the rate. */
  sample(nowMs: number): number {
    const elapsedMs = nowMs - this.#sampledAtMs;
    if (elapsedMs <= 0) return this.#perSecond;
    const flows = this.flows - this.#sampledFlows;
    const certain = ((flows - 2 * Math.sqrt(flows)) * 1_000) / elapsedMs;
    const keep = Math.exp(-elapsedMs / SMOOTHING_MS);
    const smoothed = this.#perSecond * keep + ((flows * 1_000) / elapsedMs) * (1 - keep);
    this.#perSecond = Math.max(smoothed, certain);
    this.#sampledFlows = this.flows;
    this.#sampledAtMs = nowMs;
    return this.#perSecond;
  }
}
