/**
 * The log index that every live MUX has in force, as far as this replica knows. The leader computes it, and followers
 * receive it from the leader. It never decreases: a MUX that joins later has caught up beyond it before it announces a
 * route.
 *
 * Views and answers for agents end at this index, so that no agent uses ports that a MUX does not know.
 */
import type { LogIndex } from "../../lib/core/brands.js";

export class MuxSafeIndex {
  #value = 0 as LogIndex;
  readonly #listeners: (() => void)[] = [];

  get value(): LogIndex {
    return this.#value;
  }

  advance(to: LogIndex): void {
    if (to <= this.#value) return;
    this.#value = to;
    for (const listener of this.#listeners) listener();
  }

  onAdvance(listener: () => void): void {
    this.#listeners.push(listener);
  }
}
