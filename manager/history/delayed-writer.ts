/**
 * Writes of a history: one at a time, and soon after the first new record. After a failure nothing more is written, and
 * the replica continues without the history.
 */
import { AnantaError } from "../../lib/core/errors.js";
import type { Clock, Log, Store, Timer } from "../../lib/runtime/env.js";

/**
 * Delay in ms before writing, to form batches. Records that were not written when a process is killed are created again
 * from the log.
 */
const FLUSH_MS = 200;

export interface DelayedWriterOptions {
  /** Name of the history in messages. */
  readonly name: string;
  readonly store: Store;
  readonly clock: Clock;
  readonly log: Log;
  /** Writes all records so far. A rejection is the failure of the history. */
  readonly write: () => Promise<void>;
}

export class DelayedWriter {
  readonly #options: DelayedWriterOptions;
  #failure: AnantaError | null = null;
  #timer: Timer | null = null;
  #flushing: Promise<void> = Promise.resolve();

  constructor(options: DelayedWriterOptions) {
    this.#options = options;
  }

  /** Reason why nothing is written any more, or null. */
  get failure(): AnantaError | null {
    return this.#failure;
  }

  /** Schedules a write. */
  schedule(): void {
    if (this.#failure !== null) return;
    this.#timer ??= this.#options.clock.setTimer(FLUSH_MS, () => void this.flush());
  }

  /** Resolves when all records so far are written, or cannot be. */
  flush(): Promise<void> {
    this.#timer?.cancel();
    this.#timer = null;
    this.#flushing = this.#flushing.then(() => this.#write());
    return this.#flushing;
  }

  /** Writes the last records and closes the store. */
  async stop(): Promise<void> {
    await this.flush();
    this.#failure ??= new AnantaError("CANCELLED", "the history is closed");
    await this.#options.store.close();
  }

  async #write(): Promise<void> {
    const { name, log, write } = this.#options;
    if (this.#failure !== null) return;
    try {
      await write();
    } catch (cause) {
      this.#failure = new AnantaError("STORAGE_FAILED", `the ${name} cannot be written`, {}, { cause });
      log.error(`${name} failed: it is not written any more`, { reason: AnantaError.from(cause).message });
    }
  }
}
