/**
 * One worker pool for all stages: the first of the paper's two changes to SEDA (Ananta §3.5.1, after Welsh et al.).
 * Workers run drain tasks by priority. A task never waits for a commit or an acknowledgement, because the next step is
 * another event. A few workers are therefore enough, and none is ever blocked.
 */
import PQueue from "p-queue";
import { DrainQueue } from "./drain-queue.js";

/** Number of workers. Tasks in one JavaScript thread interleave only where they await, so more would not help. */
const WORKERS = 2;

export class Executor {
  readonly #pool = new PQueue({ concurrency: WORKERS, queueClass: DrainQueue });
  readonly #failed: (error: unknown) => void;
  #stopped = false;

  /** `failed` is called with the error of a task that threw, which is a defect and never a refused request. */
  constructor(failed: (error: unknown) => void) {
    this.#failed = failed;
  }

  /** Runs `task` after all more urgent ones. 0 is the most urgent priority. */
  schedule(priority: number, task: () => void): void {
    if (this.#stopped) return;
    this.#pool
      .add(
        () => {
          if (!this.#stopped) task();
        },
        { priority },
      )
      .catch(this.#failed);
  }

  stop(): void {
    this.#stopped = true;
  }
}
