/** Lets the periodic work of a process share its wake-ups. */
import type { Clock } from "./env.js";

/** Fraction of the period by which a timer may fire early. The next one is then a whole period away. */
const EARLY_SHARE = 1 / 8;

/**
 * Returns the time in ms until the next multiple of `periodMs` on this process's clock. Tasks with periods of 50, 100
 * and 500 ms then run in the same event-loop iterations. In an idle process most of the processor time is spent on
 * waking up.
 */
export function untilNext(clock: Pick<Clock, "nowMs">, periodMs: number): number {
  const leftMs = periodMs - (clock.nowMs() % periodMs);
  return leftMs < periodMs * EARLY_SHARE ? leftMs + periodMs : leftMs;
}
