/**
 * Converts the environment's clock into core ticks. It wakes up only when the core has something to do at that time:
 * waking at each tick cost an idle replica half of its processor time. Code that calls the core in between first
 * reports the elapsed time (`passed`).
 *
 * After a pause of the process (blocked event loop, SIGSTOP), timers run before the messages that arrived meanwhile.
 * The ticker therefore lets the process handle waiting input first, and then reports the real duration. The core counts
 * all of it in ages and only little of it in timeouts.
 */
import type { Clock, Timer } from "../../lib/runtime/env.js";

/** Number of event-loop turns for waiting input: one to read sockets, one for events that the streams have deferred. */
const DRAIN_TURNS = 2;
/** A timer that is late by more ticks than this means that the process was paused. */
const STALL_TICKS = 2;

export interface TickerOptions {
  readonly clock: Clock;
  readonly tickMs: number;
  /** Returns the number of ticks, at least 1, after which the core has something to do without other input. */
  readonly dueInTicks: () => number;
  /** Reports that this number of ticks has passed, at least 1. */
  readonly tick: (elapsedTicks: number) => void;
}

export class Ticker {
  readonly #options: TickerOptions;
  #timer: Timer | null = null;
  #lastMs = 0;
  /** Time in ms at which the timer fires. */
  #dueMs = 0;

  constructor(options: TickerOptions) {
    this.#options = options;
  }

  start(): void {
    this.#lastMs = this.#options.clock.nowMs();
    this.#arm();
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }

  /**
   * Returns the ticks not yet reported to the core, and counts them as reported. Returns 0 after a pause of the process
   * until waiting input was handled, unless the caller needs the real time (`alsoAfterStall`).
   */
  passed(alsoAfterStall: boolean): number {
    const { clock, tickMs } = this.#options;
    const nowMs = clock.nowMs();
    if (this.#timer === null || (!alsoAfterStall && nowMs - this.#dueMs >= STALL_TICKS * tickMs)) return 0;
    const elapsed = Math.floor((nowMs - this.#lastMs + 1e-6) / tickMs);
    this.#lastMs += elapsed * tickMs;
    return elapsed;
  }

  /**
   * Adapts the timer after a call of the core, which may now have something to do earlier, or only later: a follower
   * with a live leader then never wakes up for its timer.
   */
  adjust(): void {
    const { tickMs, dueInTicks } = this.#options;
    if (this.#timer === null) return;
    const laterMs = this.#lastMs + dueInTicks() * tickMs - this.#dueMs;
    if (laterMs >= 0 && laterMs < tickMs) return;
    this.#timer.cancel();
    this.#arm();
  }

  /** Monotonic time in ms at which the last counted tick ended. */
  get lastTickMs(): number {
    return this.#lastMs;
  }

  #arm(): void {
    const { clock, tickMs, dueInTicks } = this.#options;
    this.#dueMs = this.#lastMs + dueInTicks() * tickMs;
    this.#timer = clock.setTimer(Math.max(0, this.#dueMs - clock.nowMs()), () => {
      const stalled = clock.nowMs() - this.#dueMs >= STALL_TICKS * tickMs;
      this.#fire(stalled ? DRAIN_TURNS : 0);
    });
  }

  #fire(drainTurns: number): void {
    if (drainTurns > 0) {
      this.#timer = this.#options.clock.nextTurn(() => this.#fire(drainTurns - 1));
      return;
    }
    const elapsed = this.passed(true);
    if (elapsed > 0) this.#options.tick(elapsed);
    if (this.#timer !== null) this.#arm(); // a tick may stop the node
  }
}
