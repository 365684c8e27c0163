/** Waiting on the clock of `env`, for loops that a signal ends. */
import { type Backoff, backoffMs } from "../lib/core/retry.js";
import type { Clock, Env } from "../lib/runtime/env.js";
import { messageOf, retryAfterMsOf } from "./api/api.js";

export type ControllerEnv = Pick<Env, "clock" | "random" | "log">;

/** Pause after a failed call to the API server or the Managers. */
const RETRY: Backoff = { minMs: 200, maxMs: 5_000 };

/** The present time as Kubernetes writes it: RFC 3339, in whole seconds. */
export const timestampOf = (clock: Clock): string => new Date(clock.wallMs()).toISOString().replace(/\.\d+Z$/, "Z");

/** Resolves after `ms`, or as soon as the signal is aborted. */
export function pause(clock: Clock, ms: number, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return Promise.resolve();
  return new Promise((resolve) => {
    const end = (): void => {
      timer.cancel();
      signal.removeEventListener("abort", end);
      resolve();
    };
    const timer = clock.setTimer(ms, end);
    signal.addEventListener("abort", end);
  });
}

/** Backs off after `failures` failures in a row, counted from 1, plus the `Retry-After` of the error `last`. */
export const backOff = (
  { clock, random }: ControllerEnv,
  failures: number,
  signal: AbortSignal,
  last?: unknown,
): Promise<void> => pause(clock, retryAfterMsOf(last) + backoffMs(RETRY, failures, () => random.nextFloat()), signal);

/** Repeats `attempt` until it succeeds, and logs each failure as `event`. Returns null if the signal comes first. */
export async function persist<Result>(
  env: ControllerEnv,
  signal: AbortSignal,
  event: string,
  attempt: () => Promise<Result>,
): Promise<Result | null> {
  for (let failures = 1; !signal.aborted; failures++) {
    try {
      return await attempt();
    } catch (caught) {
      if (!signal.aborted) env.log.warn(event, { error: messageOf(caught) });
      await backOff(env, failures, signal, caught);
    }
  }
  return null;
}
