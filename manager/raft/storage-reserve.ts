/** Monitors the free space of the log's file system, so that proposals stop before LevelDB runs out of space. */
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";
import type { RaftCore } from "./core/raft.js";
import type { RaftStorage } from "./storage/storage.js";

const RESERVE_BYTES = 64 * 1024 * 1024;
const CHECK_MS = 1_000;

export class StorageReserve {
  readonly #storage: Pick<RaftStorage, "freeBytes">;
  readonly #clock: Clock;
  readonly #log: Log;
  #timer: Timer | null = null;
  #running = false;
  #reached = false;
  #isOfferMade = false;

  constructor(options: { readonly storage: Pick<RaftStorage, "freeBytes">; readonly clock: Clock; readonly log: Log }) {
    this.#storage = options.storage;
    this.#clock = options.clock;
    this.#log = options.log;
  }

  /**
   * True if a proposal must be refused for lack of space. A leader first tries a leadership transfer, once each time
   * the reserve is reached, so that leadership does not circulate if all disks are full. During the transfer the core
   * refuses the proposal itself, and the caller retries at the next leader.
   */
  refuses(core: RaftCore): boolean {
    const { role } = core.state;
    if (!this.#reached || role.kind !== "leader" || role.transfer !== null) return false;
    const successor = this.#isOfferMade ? null : core.bestSuccessor();
    if (successor === null) return true;
    this.#isOfferMade = true;
    core.transferLeadership(successor);
    return false;
  }

  start(): void {
    this.#running = true;
    this.#check();
  }

  stop(): void {
    this.#running = false;
    this.#timer?.cancel();
  }

  #check(): void {
    this.#storage.freeBytes().then(
      (free) => {
        const reached = free < RESERVE_BYTES;
        if (reached !== this.#reached)
          this.#log.warn(reached ? "free disk is below the reserve" : "free disk is above the reserve again", { free });
        this.#reached = reached;
        if (!reached) this.#isOfferMade = false;
        this.#again();
      },
      () => this.#again(), // an unknown size must not stop proposals; a full disk makes writes fail anyway
    );
  }

  #again(): void {
    if (this.#running) this.#timer = this.#clock.setTimer(CHECK_MS, () => this.#check());
  }
}
