/**
 * All waits of `npm start` and the demo. A wait has no deadline. It says what is missing, and it fails only if
 *
 *   - the site has made no progress in a minute of working time (`working-time.ts`), or
 *   - `fail` is called, because a process has died.
 */
import { AnantaError } from "../lib/core/errors.js";
import { isTransient } from "../lib/core/retry.js";
import type { Clock } from "../lib/runtime/env.js";
import { LauncherError } from "./launcher/data-folder.js";
import type { WorkingTime } from "./working-time.js";

/** Working time in ms without progress after which the site is stuck. A cold start takes a few seconds. */
const STUCK_MS = 60_000;
/** Interval in ms of the lines that say what is missing. */
const REPORT_MS = 10_000;
/** Pause in ms between two checks. */
const POLL_MS = 200;
/** Share of working time below which a line blames the machine. */
const BUSY_SHARE = 0.5;

/** Describes the missing part; null: nothing. A `count` that falls below all earlier ones is progress. */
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

  /** Ends all present and later waits with the first such reason. */
  fail(reason: string): void {
    this.#failure ??= new LauncherError(reason);
  }

  /** No wait ends any more, because the site stops and nothing may continue. */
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
      const workedMs = work.nowMs(); // before the look, so that a launcher that was stopped looks once more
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
      await new Promise<void>((resolve) => clock.setTimer(POLL_MS, resolve));
    }
  }

  /**
   * Repeats a call of the API while it fails for a passing reason, or `lacks` finds something missing in its answer. A
   * change must keep its origin.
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
    return answer!; // `until` has set it
  }

  /** Waits like `until`, but for at most `limitMs` of working time. It does not fail then. */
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
