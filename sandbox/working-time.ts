/**
 * Working time: elapsed time minus the time in which the site's processes waited for a CPU. On a busy machine the site
 * is as slow as the process that waits longest. In each interval of at least half a second:
 *
 *     working time = time - longest wait of a process for a processor
 *
 * Time limits in working time therefore suit any machine. For a hung process, asleep or spinning, they still expire.
 */
import type { Clock } from "../lib/runtime/env.js";

/** The kernel reports a wait only when it has ended, so intervals must be longer than most waits. */
const INTERVAL_MS = 500;
/** Minimum share of elapsed time that counts as working time, so that every time limit eventually expires. */
const SHARE_MIN = 0.05;

export class WorkingTime {
  readonly #clock: Clock;
  readonly #readWaits: () => ReadonlyMap<number, number>;
  #last: { readonly atMs: number; readonly workedMs: number; readonly waits: ReadonlyMap<number, number> };

  /** `readWaits` returns the time in ms that each process has waited since its start, by pid. */
  constructor(clock: Clock, readWaits: () => ReadonlyMap<number, number>) {
    this.#clock = clock;
    this.#readWaits = readWaits;
    this.#last = { atMs: clock.nowMs(), workedMs: 0, waits: readWaits() };
  }

  /** Working time in ms since the construction, to within half a second. */
  nowMs(): number {
    const last = this.#last;
    const atMs = this.#clock.nowMs();
    if (atMs - last.atMs < INTERVAL_MS) return last.workedMs;
    const waits = this.#readWaits();
    const longestMs = Math.max(0, ...[...waits].map(([pid, waitedMs]) => waitedMs - (last.waits.get(pid) ?? 0)));
    const passedMs = atMs - last.atMs;
    this.#last = { atMs, workedMs: last.workedMs + Math.max(SHARE_MIN * passedMs, passedMs - longestMs), waits };
    return this.#last.workedMs;
  }
}
