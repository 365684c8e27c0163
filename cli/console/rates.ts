/** Computes rates of monotonic counters from consecutive readings, timestamped by the reporting process. */

/**
 * Time in ms for which the last rate is reused without a new reading. When a Manager dies, its MUXes and hosts need
 * some seconds to report to another one, and their traffic goes on meanwhile.
 */
const HELD_MS = 10_000;

interface Reading {
  readonly atMs: number;
  readonly count: number;
  /** Increase per second since the reading before. Null: there was none, or the process has restarted since. */
  readonly rate: number | null;
  /** Local time in ms at which the reading was received. */
  readonly seenMs: number;
}

export class Rates {
  /** Newest reading by name of the counter. */
  readonly #readings = new Map<string, Reading>();
  readonly #nowMs: () => number;

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /**
   * Returns the increase per second, or null before the second reading and after a restart of the process. The same
   * reading again has the same rate. `atMs` 0: there is no reading now.
   */
  of(name: string, atMs: number, count: number): number | null {
    const last = this.#readings.get(name);
    const seenMs = this.#nowMs();
    // After a Manager fails, the others may hold only older readings.
    const isOlder = last !== undefined && atMs < last.atMs && last.atMs - atMs < HELD_MS;
    if (atMs === 0 || isOlder) return last !== undefined && seenMs - last.seenMs < HELD_MS ? last.rate : null;
    if (last?.atMs === atMs) return last.rate;
    const isNext = last !== undefined && atMs > last.atMs && count >= last.count;
    const rate = isNext ? ((count - last.count) * 1_000) / (atMs - last.atMs) : null;
    this.#readings.set(name, { atMs, count, rate, seenMs });
    return rate;
  }
}
