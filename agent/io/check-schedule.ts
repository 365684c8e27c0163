/** Times of the agent's checks of the server's network: once a second, and soon after each change. */
import type { Clock, Timer } from "../../lib/runtime/env.js";
import { untilNext } from "../../lib/runtime/periodic.js";

const CHECK_MS = 1_000;
/** Delay in ms between a network change and the check, so that one check covers a burst of changes. */
const SETTLE_MS = 20;
/** The delay is at least this multiple of the last check's duration, so that checks cannot starve forwarding. */
const PAUSE_FACTOR = 10;
/** Time in ms after a change in which every check compares the routes, which is costly. Later: the interval for it. */
const ROUTES_MS = 10_000;

export class CheckSchedule {
  /** Duration in ms of the last check. */
  tookMs = 0;
  readonly #clock: Clock;
  readonly #check: () => void;
  #changedMs = -Infinity;
  #comparedMs = -Infinity;
  #next: { readonly timer: Timer; readonly isSoon: boolean } | null = null;

  constructor(clock: Clock, check: () => void) {
    this.#clock = clock;
    this.#check = check;
  }

  /** Schedules the check after a change, unless one is already waiting. */
  soon(): void {
    this.#changedMs = this.#clock.nowMs();
    if (this.#next?.isSoon === true) return;
    this.#after(Math.min(CHECK_MS / 4, Math.max(SETTLE_MS, this.tookMs * PAUSE_FACTOR)), true);
  }

  /** Schedules the periodic check, and cancels any pending one. */
  later(): void {
    this.#after(untilNext(this.#clock, CHECK_MS), false);
  }

  /** True if this check must also compare the routes. Call it once per check. */
  includesRoutes(): boolean {
    const nowMs = this.#clock.nowMs();
    const isDue = nowMs - this.#changedMs < ROUTES_MS || nowMs - this.#comparedMs >= ROUTES_MS;
    if (isDue) this.#comparedMs = nowMs;
    return isDue;
  }

  stop(): void {
    this.#next?.timer.cancel();
  }

  #after(delayMs: number, isSoon: boolean): void {
    this.stop();
    this.#next = { timer: this.#clock.setTimer(delayMs, this.#check), isSoon };
  }
}
