/**
 * Rejects a write that hangs because the disk or its controller no longer answers.
 * A process in that state acknowledges nothing but stays a member. Once it has ended, it can be replaced.
 *
 * (H1) The time is counted in event-loop turns one second apart, not by the clock. After a pause of the process itself
 * (SIGSTOP, a suspended machine) the completion is already waiting, and the disk is not at fault.
 */
import { AnantaError } from "../../../lib/core/errors.js";
import type { Clock, Timer } from "../../../lib/runtime/env.js";

/**
 * Time limit in ms for one write: far longer than a disk under load needs (etcd warns at 1 s), and short enough for
 * operators.
 */
export const HUNG_WRITE_MS = 20_000;
const WATCH_MS = 1_000;

interface PendingWrite {
  turns: number;
  readonly giveUp: (error: AnantaError) => void;
}

export class WriteWatch {
  readonly #clock: Clock;
  readonly #pending = new Set<PendingWrite>();
  #timer: Timer | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns the result of `write`, or rejects with STORAGE_FAILED after HUNG_WRITE_MS. */
  watch<Result>(write: () => Promise<Result>): Promise<Result> {
    return new Promise((resolve, reject) => {
      const entry: PendingWrite = { turns: 0, giveUp: reject };
      this.#pending.add(entry);
      this.#timer ??= this.#clock.setTimer(WATCH_MS, () => this.#look());
      write()
        .finally(() => this.#pending.delete(entry))
        .then(resolve, reject);
    });
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }

  #look(): void {
    this.#timer = null;
    if (this.#pending.size === 0) return;
    for (const write of this.#pending) {
      write.turns++; // (H1)
      if (write.turns * WATCH_MS < HUNG_WRITE_MS) continue;
      write.giveUp(
        new AnantaError("STORAGE_FAILED", `The disk has not answered a write for ${HUNG_WRITE_MS / 1_000} s.`),
      );
    }
    this.#timer = this.#clock.setTimer(WATCH_MS, () => this.#look());
  }
}
