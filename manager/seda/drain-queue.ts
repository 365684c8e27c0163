/**
 * Queue of the shared worker pool, with the drain tasks of all stages by priority. p-queue gets it as its `queueClass`.
 *
 * A stage has at most one waiting drain task, so the number of stages is the bound. It is still enforced, because an
 * unbounded queue would hide a stage that schedules twice. Each level is first in, first out; enqueue and dequeue cost
 * O(levels). p-queue's own queue is a sorted array without a bound, with O(n) insertion.
 */
import type { Queue } from "p-queue";
import { assert } from "../../lib/core/assert.js";

type Run = () => Promise<unknown>;
interface Options {
  readonly priority?: number | undefined;
}

/** Number of levels, from 0 (first) to LEVELS - 1 (last). */
export const DRAIN_LEVELS = 8;
/** Maximum number of waiting drain tasks. More means that a stage schedules itself without need. */
const DRAIN_TASKS_MAX = 64;

export class DrainQueue implements Queue<Run, Options> {
  readonly #levels: Run[][] = Array.from({ length: DRAIN_LEVELS }, () => []);
  #size = 0;

  get size(): number {
    return this.#size;
  }

  enqueue(run: Run, options?: Partial<Options>): void {
    assert(this.#size < DRAIN_TASKS_MAX, "a stage schedules one drain task at a time");
    const level = options?.priority ?? DRAIN_LEVELS - 1;
    const queue = this.#levels[level];
    assert(queue !== undefined, `a drain priority is in 0..${DRAIN_LEVELS - 1}, not ${level}`);
    queue.push(run);
    this.#size++;
  }

  dequeue(): Run | undefined {
    for (const queue of this.#levels) {
      const run = queue.shift();
      if (run !== undefined) {
        this.#size--;
        return run;
      }
    }
    return undefined;
  }

  filter(options: Readonly<Partial<Options>>): Run[] {
    return options.priority === undefined ? this.#levels.flat() : [...(this.#levels[options.priority] ?? [])];
  }

  setPriority(): void {
    assert(false, "drain tasks keep the priority they were scheduled with");
  }

  remove(): void {
    assert(false, "drain tasks are never aborted");
  }
}
