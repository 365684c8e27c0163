/**
 * Polling waits of `npm start` and the demo. A wait has no deadline. It prints what is missing, and fails only if
 *
 *   - the site has made no progress in a minute of working time (`working-time.ts`), or
 *   - `fail` is called, because a process has died.
 */
import { AnantaError } from "../lib/core/errors.js";
import { isTransient } from "../lib/core/retry.js";
import { type Clock, sleep } from "../lib/runtime/env.js";
import { LauncherError } from "./launcher/data-folder.js";
import type { WorkingTime } from "./working-time.js";

/** Working time in ms without progress after which the site is stuck. A cold start takes a few seconds. */
const STUCK_MS = 60_000;
/** Interval in ms of the lines that say what is missing. */
const REPORT_MS = 10_000;
/** Pause in ms between two checks. */
const POLL_MS = 200;
/** If working time is below this share of real time, the progress line says that the machine is busy. */
const BUSY_SHARE = 0.5;

/** Description of what a wait still lacks; null: nothing. A `count` below all earlier ones counts as progress. */
export type Missing = string | { readonly text: string; readonly count: number } | null;

export interface WaiterOptions {
  readonly clock: Clock;
  readonly work: WorkingTime;
  readonly say: (text: string) => void;
  /** Folder of the logs, for the message of a site that is stuck. */
  readonly logs: string;
}

export class Waiter {
  readonly #options: WaiterOptions;
  #failure: LauncherError | null = null;
  #stopped = false;

  constructor(options: WaiterOptions) {
    this.#options = options;
  }

  /** Makes all current and future waits throw. Only the first reason is kept. */
  fail(reason: string): void {
    this.#failure ??= new LauncherError(reason);
  }

  /** Makes all waits hang forever, so that no step continues while the site shuts down. */
  stop(): void {
    this.#stopped = true;
  }

  /** Waits until `look` finds nothing missing. */
  async until(what: string, look: () => Missing | Promise<Missing>): Promise<void> {
    const { clock, work, say, logs } = this.#options;
    let best = { count: Number.POSITIVE_INFINITY, workedMs: work.nowMs() };
    let reported = { atMs: clock.nowMs(), workedMs: best.workedMs };
    for (;;) {
      if (this.#stopped) await new Promise(() => undefined);
      if (this.#failure !== null) throw this.#failure;
      const workedMs = work.nowMs(); // read before `look`, so that a resumed launcher checks once more
      const missing = await look();
      if (missing === null) return;
      const { text, count } = typeof missing === "string" ? { text: missing, count: best.count } : missing;
      if (count < best.count) best = { count, workedMs };
      if (workedMs - best.workedMs >= STUCK_MS)
        throw new LauncherError(`waited ${STUCK_MS / 1_000} s for ${what} without progress: ${text} (logs: ${logs})`);
      const sinceMs = clock.nowMs() - reported.atMs;
      if (sinceMs >= REPORT_MS) {
        const isBusy = work.nowMs() - reported.workedMs < BUSY_SHARE * sinceMs;
        say(`waiting for ${what}: ${text}${isBusy ? "; the machine is busy" : ""}`);
        reported = { atMs: clock.nowMs(), workedMs: work.nowMs() };
      }
      await sleep(clock, POLL_MS);
    }
  }

  /**
   * Retries an API call while it fails with a transient error, or `lacks` finds something missing in its answer. A
   * write must use the same origin (session and sequence number) in every attempt.
   */
  async answer<T>(what: string, call: () => Promise<T>, lacks: (answer: T) => Missing = () => null): Promise<T> {
    let answer: T;
    await this.until(what, async () => {
      try {
        answer = await call();
      } catch (caught) {
        const { code, message, facts } = AnantaError.from(caught);
        if (isTransient(code) || code === "STAGE_OVERLOADED" || code === "NO_LIVE_MUX" || facts["retry"] === true)
          return message;
        throw caught;
      }
      return lacks(answer);
    });
    return answer!; // set by the callback above
  }

  /** Waits like `until`, but returns without an error after `limitMs` of working time. */
  async atMost(limitMs: number, what: string, look: () => string | null | Promise<string | null>): Promise<void> {
    const { clock, work } = this.#options;
    const start = { atMs: clock.nowMs(), workedMs: work.nowMs() };
    await this.until(what, async () => {
      const leftMs = limitMs - Math.min(clock.nowMs() - start.atMs, work.nowMs() - start.workedMs);
      const text = leftMs > 0 ? await look() : null;
      return text === null ? null : { text, count: leftMs };
    });
  }
}
