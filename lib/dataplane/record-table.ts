/**
 * Assigns record numbers to keys of four words: a `WordIndex` and a list of free records. The owner stores the fields
 * of record r at index r of its own typed arrays. For tables that the control plane writes. Flows expire, so they get
 * their record numbers from `AgedQueues`.
 */
import { mixWords } from "./flow-hash.js";
import { NOT_FOUND, WordIndex } from "./word-index.js";

export class RecordTable {
  readonly capacity: number;
  /** Records from this one on have never been used, and their memory has not been touched. */
  end = 0;
  readonly #index: WordIndex;
  /** 1 for records in use. */
  readonly #used: Uint8Array;
  /** Stack of the free records below `end`. */
  readonly #free: Uint32Array;
  #freeCount = 0;

  constructor(capacity: number) {
    this.capacity = capacity;
    this.#index = new WordIndex(capacity);
    this.#used = new Uint8Array(capacity);
    this.#free = new Uint32Array(capacity);
  }

  get size(): number {
    return this.end - this.#freeCount;
  }

  find(a: number, b = 0, c = 0, d = 0): number {
    return this.#index.find(mixWords(a, b, c, d), a, b, c, d);
  }

  /** Returns the record of this key, or a new one. `NOT_FOUND`: the table is full. */
  upsert(a: number, b = 0, c = 0, d = 0): number {
    const hash = mixWords(a, b, c, d);
    const found = this.#index.find(hash, a, b, c, d);
    if (found !== NOT_FOUND) return found;
    if (this.size === this.capacity) return NOT_FOUND;
    const record = this.#freeCount === 0 ? this.end++ : this.#free[--this.#freeCount]!; // the stack is not empty
    this.#used[record] = 1;
    this.#index.insert(record, hash, a, b, c, d);
    return record;
  }

  remove(record: number): void {
    this.#index.remove(record);
    this.#used[record] = 0;
    this.#free[this.#freeCount++] = record;
  }

  isUsed(record: number): boolean {
    return this.#used[record] === 1;
  }

  /**
   * Calls `each` with every record in use. Low numbers are assigned first, so a large table with few records is visited
   * quickly. `each` must not remove records.
   */
  visit(each: (record: number) => void): void {
    let left = this.size;
    for (let record = 0; left > 0; record++) {
      if (this.#used[record] === 0) continue;
      left--;
      each(record);
    }
  }

  /** Returns word 0..3 of the key of a record in use, signed. */
  keyWord(record: number, word: number): number {
    return this.#index.keys[record * 4 + word]!; // record < capacity
  }
}
