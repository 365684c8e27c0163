/**
 * Detects a replica whose state differs from that of the others, which only a defect or damaged memory can cause. Every
 * replica computes the digest of its state at the same log indexes, and compares it with the others' a minute later. If
 * a majority has the same other digest, this replica must end; after its restart it loads its state from disk.
 */
import type { LogIndex } from "../lib/core/brands.js";
import { AnantaError } from "../lib/core/errors.js";
import type { Clock, Log, Timer } from "../lib/runtime/env.js";

/** Log entries between two checkpoints. A digest of a large site's state takes some seconds. */
export const CHECKPOINT_ENTRIES = 16_384;
/** Time in ms that slower replicas get to reach the checkpoint. */
const COMPARE_AFTER_MS = 60_000;

export interface Checkpoint {
  readonly index: LogIndex;
  /** 16 hex digits. */
  readonly digest: string;
}

export interface StateCheckpointsOptions {
  readonly clock: Clock;
  readonly log: Log;
  /** Computes the digest of the state at the time of the call. Resolves to "" while another one is being computed. */
  readonly digest: () => Promise<string>;
  /** Returns the newest checkpoints of the other voters that respond. */
  readonly others: () => Promise<readonly Checkpoint[]>;
  readonly voterCount: () => number;
  readonly failed: (error: AnantaError) => void;
}

export class StateCheckpoints {
  readonly #options: StateCheckpointsOptions;
  #newest: Checkpoint | null = null;
  #timer: Timer | null = null;

  constructor(options: StateCheckpointsOptions) {
    this.#options = options;
  }

  get newest(): Checkpoint | null {
    return this.#newest;
  }

  /**
   * Takes a checkpoint if one is due. Call it directly after an entry was applied. None is taken while the previous one
   * awaits its comparison, which needs the same index on all replicas.
   */
  applied(index: LogIndex): void {
    if (index % CHECKPOINT_ENTRIES === 0 && this.#timer === null) void this.#take(index);
  }

  stop(): void {
    this.#timer?.cancel();
  }

  async #take(index: LogIndex): Promise<void> {
    const digest = await this.#options.digest();
    if (digest === "") return;
    this.#newest = { index, digest };
    this.#timer = this.#options.clock.setTimer(COMPARE_AFTER_MS, () => void this.#compare({ index, digest }));
  }

  async #compare(own: Checkpoint): Promise<void> {
    this.#timer = null;
    const { others, voterCount, log, failed } = this.#options;
    const different = (await others()).filter(({ index, digest }) => index === own.index && digest !== own.digest);
    if (different.length === 0) return;
    const agreeing = Math.max(
      ...different.map(({ digest }) => different.filter((checkpoint) => checkpoint.digest === digest).length),
    );
    if (agreeing > voterCount() / 2) {
      const message = `the state differs from that of ${agreeing} other replicas at index ${own.index}`;
      failed(new AnantaError("INTERNAL", message));
    } else log.error("replicas differ in their state", { index: own.index, others: different.length });
  }
}
