/** Clock and timers of this machine. */
import type { Clock, Timer } from "../env.js";

/** Maximum delay of a Node.js timer; a longer one fires immediately. */
const TIMEOUT_MS_MAX = 2 ** 31 - 1;

export const nodeClock: Clock = {
  nowMs: () => performance.now(),
  phaseMs: performance.timeOrigin, // read once: a wall clock step only misaligns the processes' timers
  wallMs: () => Date.now(),
  setTimer: (delayMs, callback) => {
    if (delayMs > TIMEOUT_MS_MAX) return longTimer(delayMs, callback);
    const timer = setTimeout(callback, Math.ceil(delayMs)); // Node drops the fraction, so the timer would fire early
    return { cancel: () => clearTimeout(timer) };
  },
  nextTurn: (callback) => {
    const immediate = setImmediate(callback);
    return { cancel: () => clearImmediate(immediate) };
  },
};

function longTimer(delayMs: number, callback: () => void): Timer {
  let current = nodeClock.setTimer(TIMEOUT_MS_MAX, () => {
    current = nodeClock.setTimer(delayMs - TIMEOUT_MS_MAX, callback);
  });
  return { cancel: () => current.cancel() };
}
