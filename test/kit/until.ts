/**
 * Waiting on the real clock. A test waits for a state of the product, never for a time. To show that something does not
 * happen, it waits for a marker or a counter that comes after it.
 */
import { nodeClock } from "../../lib/runtime/node/clock.js";

/** Time in ms after which a state counts as never reached. It measures nothing, so it also suits a busy machine. */
export const DEADLINE_MS = 180_000;
/** Bounds in ms of the pause between two looks, which is a tenth of the time waited so far. */
const PAUSE_MS = { min: 2, max: 200 };

/** Error of a probe that ends the wait at once, as when the process that should reach the state has ended. */
export class Unreachable extends Error {}

type NotYet = false | null | undefined;
export type Probe<T> = () => T | NotYet | Promise<T | NotYet>;

/**
 * Repeats `probe` until it returns something other than false, null or undefined, and returns that. An error counts as
 * "not yet". At the deadline it throws, with the last error as the cause. Without `what`, it quotes the probe.
 */
export async function until<T>(...args: [what: string, probe: Probe<T>] | [probe: Probe<T>]): Promise<T> {
  const [what, probe] = args.length === 2 ? args : [String(args[0]), args[0]];
  const startMs = nodeClock.nowMs();
  for (;;) {
    const waitedMs = nodeClock.nowMs() - startMs; // before the look, so that a stalled process looks once more
    let failure: ErrorOptions = {};
    try {
      const found = await probe();
      if (found !== false && found !== null && found !== undefined) return found;
    } catch (caught) {
      if (caught instanceof Unreachable) throw caught;
      failure = { cause: caught };
    }
    if (waitedMs >= DEADLINE_MS) throw new Error(`waited ${DEADLINE_MS / 1_000} s for ${what}`, failure);
    const pauseMs = Math.min(PAUSE_MS.max, Math.max(PAUSE_MS.min, waitedMs / 10));
    await new Promise<void>((wake) => void nodeClock.setTimer(pauseMs, wake));
  }
}

/** Waits until `assertion` does not throw, and returns its result. */
export async function eventually<T>(assertion: () => T | Promise<T>): Promise<T> {
  return (await until("an assertion to hold", async () => ({ result: await assertion() }))).result;
}
