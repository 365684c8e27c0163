/**
 * Runs long work in slices, so that it never delays heartbeats, acknowledgements or requests. Between two slices the
 * event loop handles other work. The work is an iterator of short steps.
 */
import type { Clock } from "../lib/runtime/env.js";

/** Duration of a slice in ms: a tenth of the interval between heartbeats. */
const SLICE_MS = 3;
/** Maximum number of steps in a slice, so that slices are short on virtual time too. */
const SLICE_STEPS = 32;

/** Runs all steps and passes their values to `each`. Rejects with the error of a step. */
export async function inSlices<Step>(
  clock: Clock,
  steps: Iterator<Step, void>,
  each?: (step: Step) => void,
): Promise<void> {
  while (!runSlice(clock, steps, each)) await nextTurn(clock);
}

/** Runs one slice. Returns true when it was the last one. */
export function runSlice<Step>(
  clock: Clock,
  steps: Iterator<Step, void>,
  each: (step: Step) => void = () => undefined,
): boolean {
  const endMs = clock.nowMs() + SLICE_MS;
  for (let count = 0; count < SLICE_STEPS; count++) {
    const step = steps.next();
    if (step.done === true) return true;
    each(step.value);
    if (clock.nowMs() >= endMs) return false;
  }
  return false;
}

export const nextTurn = (clock: Clock): Promise<void> =>
  new Promise((resolve) => {
    clock.nextTurn(resolve);
  });

/** Runs all steps, and resolves with what their generator returns. */
export async function resultInSlices<Result>(clock: Clock, steps: Generator<void, Result>): Promise<Result> {
  let result!: Result;
  function* all(): Generator<void, void> {
    result = yield* steps;
  }
  await inSlices(clock, all());
  return result;
}
