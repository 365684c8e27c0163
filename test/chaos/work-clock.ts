/**
 * Measures for how long this machine let the site work. On a busy machine processes wait for a CPU, and the site is as
 * slow as the one that waits longest. Time limits of the chaos run therefore count working time only.
 *
 *     working time = time - longest wait of a process for a CPU, in each interval of half a second
 *
 * Linux counts these waits in /proc/PID/schedstat. On other systems all time is working time.
 */
import { readFileSync } from "node:fs";
import type { Clock, Timer } from "../../lib/runtime/env.js";

const INTERVAL_MS = 500;
const LOOK_MS = 50;
/** Time limits end after this multiple of their length, however little of it was working time. */
const SLOWEST = 10;

export class WorkClock {
  readonly #clock: Clock;
  readonly #pids: () => readonly number[];
  readonly #samples: { readonly atMs: number; readonly workedMs: number }[];
  #waits: ReadonlyMap<number, number> = new Map();
  #timer: Timer;

  /** `pids`: the processes that count, at the time of the call. */
  constructor(clock: Clock, pids: () => readonly number[]) {
    this.#clock = clock;
    this.#pids = pids;
    this.#samples = [{ atMs: clock.nowMs(), workedMs: 0 }];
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
    return before?.workedMs ?? 0;
  }

  #sample(): void {
    const last = this.#samples.at(-1)!; // never empty
    const nowMs = this.#clock.nowMs();
    const waits = new Map(this.#pids().map((pid) => [pid, waitedMs(pid)]));
    const longest = Math.max(0, ...[...waits].map(([pid, waited]) => waited - (this.#waits.get(pid) ?? waited)));
    this.#waits = waits;
    const workedMs = last.workedMs + Math.max(0, nowMs - last.atMs - longest);
    this.#samples.push({ atMs: nowMs, workedMs });
    this.#timer = this.#clock.setTimer(INTERVAL_MS, () => this.#sample());
  }
}

/** Time in ms that the main thread of a process has waited for a CPU since its start; 0: unknown. */
function waitedMs(pid: number): number {
  try {
    return Number(readFileSync(`/proc/${pid}/schedstat`, "latin1").split(" ")[1]) / 1e6;
  } catch {
    return 0; // it has ended, or this is not Linux
  }
}
