/**
 * Lets each Manager lead once at the start, and the last one for the rest of the run. A Manager's heap is larger while
 * it leads, and stays about 1.5 MiB larger after its first term. If only elections chose the leader, a Manager that
 * wins one late in the run would seem to leak, and a leak of the leader would be spread over all heaps.
 */
import { AnantaError } from "../../../lib/core/errors.js";

/** Length in ms of each turn but the last. */
const TURN_MS = 180_000;

export class LeaderTurns {
  readonly #nodeIds: readonly number[];
  readonly #transfer: (nodeId: number) => Promise<unknown>;
  /** Managers that have not led yet, with the reason. */
  readonly #waiting: Map<number, string>;

  constructor(nodeIds: readonly number[], transfer: (nodeId: number) => Promise<unknown>) {
    this.#nodeIds = nodeIds;
    this.#transfer = transfer;
    this.#waiting = new Map(nodeIds.map((nodeId) => [nodeId, "its turn has not come"]));
  }

  /** Makes the Manager whose turn it is the leader. If that fails, as on a busy computer, the next call retries. */
  async handOver(elapsedMs: number): Promise<void> {
    const turn = Math.min(Math.floor(elapsedMs / TURN_MS), this.#nodeIds.length - 1);
    const nodeId = this.#nodeIds[turn]!; // in range
    try {
      await this.#transfer(nodeId);
      this.#waiting.delete(nodeId);
    } catch (caught) {
      if (this.#waiting.has(nodeId)) this.#waiting.set(nodeId, AnantaError.from(caught).message);
    }
  }

  /** One line for each Manager that has not led yet. */
  missed(): readonly string[] {
    return [...this.#waiting].map(([nodeId, reason]) => `manager-${nodeId} has not led: ${reason}`);
  }
}
