/** Iterates over the sets in which `Projection` marks what has changed. */
import { byNumber } from "../order.js";

/** Handles one id per step. */
export function* each<Id>(ids: readonly Id[], flush: (id: Id) => void): Generator<void, void> {
  for (const id of ids) {
    flush(id);
    yield;
  }
}

/** Returns the ids in order and clears the set. */
export function drain<Id extends number>(ids: Set<Id>): readonly Id[] {
  const all = [...ids].sort(byNumber);
  ids.clear();
  return all;
}
