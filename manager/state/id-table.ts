/** Records by id. Ids rise from 1 and are never used again, also after a record was removed. */
import { assert } from "../../lib/core/assert.js";

export class IdTable<Id extends number, Value> {
  /** Id of the next new record. Only the reader of a snapshot sets it. */
  nextId = 1 as Id;
  /** In order of id. */
  readonly #values = new Map<Id, Value>();
  #list: readonly Value[] | null = null;

  get size(): number {
    return this.#values.size;
  }

  get(id: Id): Value | null {
    return this.#values.get(id) ?? null;
  }

  /** Replaces the record with this id, or inserts one whose id is at least `nextId`. */
  put(id: Id, value: Value): void {
    assert(id >= this.nextId || this.#values.has(id), "an id is never used again");
    this.nextId = Math.max(this.nextId, id + 1) as Id;
    this.#values.set(id, value);
    this.#list = null;
  }

  delete(id: Id): void {
    this.#values.delete(id);
    this.#list = null;
  }

  /** All records in order of id. Later changes do not affect the list. */
  all(): readonly Value[] {
    return (this.#list ??= [...this.#values.values()]);
  }
}
