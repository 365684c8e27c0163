/** Aligns a process's periodic timers, so that they share wake-ups. Waking up is most of an idle process's cost. */
import type { Clock, Timer } from "./env.js";

/** How early a timer may fire, as a fraction of min(period, `TICKER_MS`). `untilNext` skips a deadline that near. */
const EARLY_SHARE = 1 / 8;

/** Interval in ms of periodic work in a busy process. */
export const TICKER_MS = 100;
/**
 * Interval in ms of heartbeats, lease renewals and ticks in an idle site. It must stay below half of the 1 s after
 * which a replica counts as cut off, and below the 500 ms for which a leader's quorum confirms leases.
 */
export const IDLE_TICKER_MS = 400;

/**
 * Returns the time in ms until the next multiple of `periodMs`. Tasks with periods of 50, 100 and 500 ms then run in
 * the same event-loop iterations, and at the same time as other processes send their periodic messages.
 */
export function untilNext(clock: Pick<Clock, "nowMs" | "phaseMs">, periodMs: number): number {
  const leftMs = periodMs - ((clock.nowMs() + (clock.phaseMs ?? 0)) % periodMs);
  return leftMs < Math.min(periodMs, TICKER_MS) * EARLY_SHARE ? leftMs + periodMs : leftMs;
}

export interface Rest {
  /** Interval in ms while the process is idle, a multiple of `TICKER_MS`. */
  readonly periodMs: number;
  /** Called before the tasks of each tick. Call `SharedTicker.wake` when the process stops being idle. */
  readonly isIdle: () => boolean;
}

/** One timer for a process's periodic tasks. It fires every `TICKER_MS`, or less often while the process is idle. */
export class SharedTicker {
  readonly #clock: Clock;
  readonly #rest: Rest | null;
  readonly #tasks = new Set<() => void>();
  #timer: Timer | null = null;
  #pauseMs = 0;

  constructor(clock: Clock, rest: Rest | null = null) {
    this.#clock = clock;
    this.#rest = rest;
  }

  /**
   * Time in ms by which the next tick may come later than in a busy process. Heartbeats announce it, and their
   * receivers wait that much longer.
   */
  get pauseMs(): number {
    return this.#pauseMs;
  }

  /** Runs `task` with every tick from the next one on, after the tasks that were added before. */
  add(task: () => void): Timer {
    this.#tasks.add(task);
    if (this.#timer === null) this.#arm(TICKER_MS);
    return {
      cancel: () => {
        this.#tasks.delete(task);
        if (this.#tasks.size > 0) return;
        this.#timer?.cancel();
        this.#timer = null;
        this.#pauseMs = 0;
      },
    };
  }

  /** Leaves idle mode: the next tick comes at the next multiple of `TICKER_MS`. */
  wake(): void {
    if (this.#pauseMs > 0) this.#arm(TICKER_MS);
  }

  #arm(periodMs: number): void {
    this.#timer?.cancel();
    this.#pauseMs = periodMs - TICKER_MS;
    this.#timer = this.#clock.setTimer(untilNext(this.#clock, periodMs), () => {
      this.#arm(this.#rest?.isIdle() === true ? this.#rest.periodMs : TICKER_MS);
      for (const task of [...this.#tasks]) if (this.#tasks.has(task)) task();
    });
  }
}
