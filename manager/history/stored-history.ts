/**
 * Base of the histories: a store that is written one batch at a time, and soon after the first new record. After a
 * failure nothing more is written, and the replica continues without the history.
 */
import { AnantaError } from "../../lib/core/errors.js";
import type { Clock, Log, Store, Timer, Disk } from "../../lib/runtime/env.js";
import { type HistoryRecord, readRecords } from "./records.js";

/**
 * Delay in ms before writing, to form batches. Records that were not written when a process is killed are created again
 * from the log.
 */
const FLUSH_MS = 200;

export interface HistoryOptions {
  readonly store: Store;
  readonly clock: Clock;
  readonly log: Log;
}

export interface OpenOptions<Settings> extends Omit<HistoryOptions, "store"> {
  readonly disk: Disk;
  readonly folder: string;
  readonly settings: Settings;
}

/** Error for a history that cannot be opened. After an I/O error it may be intact, and is not called damaged. */
export function unreadable(history: string, cause: unknown): AnantaError {
  const isFailure = cause instanceof Error && "code" in cause && cause.code === "LEVEL_IO_ERROR";
  const message = `${history} cannot be read: ${AnantaError.from(cause).message}`;
  return new AnantaError(isFailure ? "STORAGE_FAILED" : "STORAGE_DAMAGED", message, {}, { cause });
}

export abstract class StoredHistory {
  protected readonly store: Store;
  protected readonly clock: Clock;
  protected readonly log: Log;
  /** Name of the history in messages. */
  readonly #name: string;
  #failure: AnantaError | null = null;
  #timer: Timer | null = null;
  #flushing: Promise<void> = Promise.resolve();

  protected constructor(name: string, { store, clock, log }: HistoryOptions) {
    this.#name = name;
    this.store = store;
    this.clock = clock;
    this.log = log;
  }

  /** Reason why nothing is written any more, or null. */
  get failure(): AnantaError | null {
    return this.#failure;
  }

  /** Records the current index before a snapshot of the state is made, because a restart may begin there. */
  saved(): void {
    this.schedule();
  }

  /** Schedules a write. */
  protected schedule(): void {
    if (this.#failure !== null) return;
    this.#timer ??= this.clock.setTimer(FLUSH_MS, () => void this.flush());
  }

  /** Resolves when all records so far are written, or cannot be. */
  flush(): Promise<void> {
    this.#timer?.cancel();
    this.#timer = null;
    this.#flushing = this.#flushing.then(() => this.#writeUnlessFailed());
    return this.#flushing;
  }

  /** All records, for a backup. */
  async *records(): AsyncGenerator<HistoryRecord, void> {
    await this.flush();
    yield* readRecords(this.store, this.log, {});
  }

  /** Writes the last records and closes the store. */
  async stop(): Promise<void> {
    await this.flush();
    this.#failure ??= new AnantaError("CANCELLED", "the history is closed");
    await this.store.close();
  }

  /** Writes all records so far. A rejection is the failure of the history. */
  protected abstract write(): Promise<void>;

  async #writeUnlessFailed(): Promise<void> {
    if (this.#failure !== null) return;
    try {
      await this.write();
    } catch (cause) {
      this.#failure = new AnantaError("STORAGE_FAILED", `the ${this.#name} cannot be written`, {}, { cause });
      this.log.error(`${this.#name} failed: it is not written any more`, { reason: AnantaError.from(cause).message });
    }
  }
}
