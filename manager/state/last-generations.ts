/**
 * Last generations of deleted objects. A new object of the same name begins at a higher generation, so that a
 * conditional write, such as with If-Match, never mistakes it for its predecessor (decision 172).
 */
import { objectKey, type ObjectRef } from "../../lib/objects/kinds.js";

/** Maximum number of names that are remembered. Every snapshot and state digest includes them. */
export const DELETED_NAMES_MAX = 4_096;
/** Key under which `all` and `put` pass the highest generation of all evicted names. */
const FORGOTTEN = "";

export class LastGenerations {
  /** By the key of the object, the oldest first. */
  readonly #last = new Map<string, number>();
  #forgotten = 0;

  /** Returns the first generation of a new object, and deletes the record of its name. */
  take(ref: ObjectRef): number {
    const key = objectKey(ref);
    const last = this.#last.get(key) ?? this.#forgotten;
    this.#last.delete(key);
    return last + 1;
  }

  /** Records the last generation of a deleted object, or restores an entry of `all`. */
  put(key: string, generation: number): void {
    if (key === FORGOTTEN) this.#forgotten = generation;
    else this.#last.set(key, generation);
    for (const [oldest, last] of this.#last) {
      if (this.#last.size <= DELETED_NAMES_MAX) break;
      this.#forgotten = Math.max(this.#forgotten, last);
      this.#last.delete(oldest);
    }
  }

  /** Lets every new object begin above this generation. */
  raiseAll(generation: number): void {
    this.#forgotten = Math.max(this.#forgotten, generation, ...this.#last.values());
    this.#last.clear();
  }

  all(): readonly (readonly [key: string, generation: number])[] {
    return this.#forgotten === 0 ? [...this.#last] : [[FORGOTTEN, this.#forgotten], ...this.#last];
  }
}
