/**
 * Callers that wait until their entries are applied, in log order.
 *
 * (W1) A promise resolves only when the proposed entry, with the same index and term, was applied here.
 * (W2) Otherwise it rejects with LEADERSHIP_LOST, never as failed, because another leader may still commit the entry.
 */
import { AnantaError } from "../../lib/core/errors.js";
import type { LogIndex, Term } from "../../lib/core/brands.js";
import { Fifo } from "../../lib/core/fifo.js";
import type { Entry } from "./core/types.js";

interface Waiting {
  readonly index: LogIndex;
  readonly term: Term;
  readonly promise: Promise<void>;
  readonly resolve: () => void;
  readonly reject: (error: AnantaError) => void;
}

export class PendingProposals {
  /** Number of proposals since the start whose outcome is unknown here. */
  lostCount = 0;
  readonly #waiting = new Fifo<Waiting>();

  get waitingCount(): number {
    return this.#waiting.length;
  }

  /** Adds a caller. `index` increases from call to call within a term. */
  add(index: LogIndex, term: Term): Promise<void> {
    const { promise, resolve, reject }: PromiseWithResolvers<void> = Promise.withResolvers();
    this.#waiting.push({ index, term, promise, resolve, reject });
    return promise;
  }

  /** Resolves the callers of entries that have just been applied. */
  applied(entries: readonly Entry[]): void {
    const last = entries[entries.length - 1];
    if (last === undefined) return;
    const first = entries[0]!; // `entries` is not empty
    while ((this.#waiting.at(0)?.index ?? Infinity) <= last.index) {
      const waiting = this.#waiting.shift()!; // see the condition
      const entry = entries[waiting.index - first.index];
      if (entry?.term === waiting.term) waiting.resolve(); // (W1)
      else this.#lose(waiting, "another entry took its place");
    }
  }

  /** Rejects all callers, because this node stops or no longer leads in their term and cannot learn the outcome. */
  abandon(reason: string): void {
    while (this.#waiting.length > 0) this.#lose(this.#waiting.shift()!, reason); // (W2)
  }

  #lose(waiting: Waiting, reason: string): void {
    this.lostCount++;
    waiting.promise.catch(ignore); // a caller that ignores the result must not cause an unhandled rejection
    const message = `The outcome of the proposal is unknown: ${reason}. It may still be committed.`;
    waiting.reject(new AnantaError("LEADERSHIP_LOST", message));
  }
}

function ignore(): void {
  // Callers see the rejection in their own handlers.
}
