/** Record of the site's working time (`sandbox/working-time.ts`), in which the chaos run counts its time limits. */
import type { Clock, Timer } from "../../lib/runtime/env.js";
import type { WorkingTime } from "../../sandbox/working-time.js";

const INTERVAL_MS = 500;
const LOOK_MS = 50;
/** Time limits end after this multiple of their length, however little of it was working time. */
const SLOWEST = 10;

export class WorkClock {
  readonly #clock: Clock;
  readonly #work: WorkingTime;
  readonly #samples: { readonly atMs: number; readonly workedMs: number }[];
  #timer: Timer;

  constructor(clock: Clock, work: WorkingTime) {
    this.#clock = clock;
    this.#work = work;
    this.#samples = [{ atMs: clock.nowMs(), workedMs: work.nowMs() }];
    this.#timer = clock.setTimer(INTERVAL_MS, () => this.#sample());
  }

  stop(): void {
    this.#timer.cancel();
  }

  /** Working time in ms between two times, to within half a second. */
  between(fromMs: number, toMs: number): number {
    return Math.max(0, this.#workedAt(toMs) - this.#workedAt(fromMs));
  }

  /** Waits until the condition holds. Returns false after `limitMs` of working time. */
  async within(limitMs: number, condition: () => boolean | Promise<boolean>): Promise<boolean> {
    const sinceMs = this.#clock.nowMs();
    while (!(await condition())) {
      const nowMs = this.#clock.nowMs();
      if (this.between(sinceMs, nowMs) >= limitMs || nowMs - sinceMs >= limitMs * SLOWEST) return false;
      await new Promise<void>((resolve) => void this.#clock.setTimer(LOOK_MS, resolve));
    }
    return true;
  }

  #workedAt(timeMs: number): number {
    const before = this.#samples.findLast(({ atMs }) => atMs <= timeMs);
    return (before ?? this.#samples[0]!).workedMs;
  }

  #sample(): void {
    this.#samples.push({ atMs: this.#clock.nowMs(), workedMs: this.#work.nowMs() });
    this.#timer = this.#clock.setTimer(INTERVAL_MS, () => this.#sample());
  }
}
