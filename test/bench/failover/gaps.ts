/** Measures a failover as the longest time without an answer at one client process. */
import { longestGapMs } from "../../../sandbox/ownership.js";
import { percentile } from "../measure/statistics.js";
import { print } from "../measure/benchmark.js";

/** The gap may begin with the last answer before the fault, within this time in ms. */
const BEFORE_MS = 100;
/** Time in ms after the first answer during which further gaps count. */
export const WATCH_MS = 1_500;
const RECOVERY_MS_MAX = 30_000;
const POLL_MS = 5;

export const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

/** Measures from a fault at `atMs` on, while `answeredMs` grows. Throws when there are no further answers. */
export async function gapAfter(answeredMs: readonly number[], atMs: number, fault: string): Promise<number> {
  while ((answeredMs.at(-1) ?? 0) <= atMs + WATCH_MS) {
    if (performance.now() - atMs > RECOVERY_MS_MAX)
      throw new Error(`no answer for ${RECOVERY_MS_MAX} ms after ${fault}`);
    await pause(POLL_MS);
  }
  return longestGapMs(answeredMs, lastBefore(answeredMs, atMs), answeredMs.at(-1) ?? atMs);
}

function lastBefore(answeredMs: readonly number[], atMs: number): number {
  return Math.max(answeredMs.findLast((time) => time <= atMs) ?? atMs, atMs - BEFORE_MS);
}

export interface Gaps {
  readonly p50: number;
  readonly p99: number;
  readonly max: number;
}

export function gapsOf(values: readonly number[]): Gaps {
  const sorted = [...values];
  return { p50: percentile(sorted, 0.5), p99: percentile(sorted, 0.99), max: percentile(sorted, 1) };
}

export function printGaps(name: string, values: readonly number[]): void {
  if (values.length === 0) return;
  const { p50, p99, max } = gapsOf(values);
  const text = (ms: number): string => ms.toFixed(0).padStart(6);
  print(`  ${name.padEnd(58)} p50 ${text(p50)}  p99 ${text(p99)}  max ${text(max)}   (${values.length})`);
}
