/**
 * Finds a record by a key of four 32-bit words. All tables of the data planes use it: flows by five-tuple, rules by VIP
 * and port, ranges by VIP and number. It uses typed arrays, so no operation allocates.
 *
 *     hash --> buckets [ . 3 . 1 0 . . ]        open addressing, linear probing, at most half full
 *                          |                     a bucket holds record + 1; 0 is empty
 *                          v
 *              keys    [ a b c d | a b c d | ... ]   four words per record
 *              hashes  [ h       | h       | ... ]   so that removal need not compute them again
 *
 * Removal moves later entries of the run back instead of leaving tombstones, so that look-ups stay short.
 *
 * Invariants
 * (W1) A record is in at most one bucket; `size` buckets are in use.
 * (W2) No bucket between a record's home bucket and its own bucket is empty.
 */
import type { RecordAllocator } from "./record-allocator.js";

export const NOT_FOUND = -1;

/** Minimum number of buckets of a resizable index. */
const BUCKETS_MIN = 16_384;

export class WordIndex {
  /** Four words per record, signed (see `lib/packet/header.ts`). Read only; valid for records in the index. */
  readonly keys: Int32Array;
  size = 0;
  readonly #hashes: Int32Array;
  readonly #records: RecordAllocator | null;
  #buckets: Uint32Array;
  /** Zeroed array into which `#resize` rehashes the buckets. */
  #spare: Uint32Array;
  #mask: number;

  /**
   * The caller assigns the record numbers. `records` is their count for an index of fixed size, or their allocator for
   * an index that grows and shrinks with use.
   */
  constructor(records: number | RecordAllocator) {
    const isFixed = typeof records === "number";
    const buckets = 2 ** Math.ceil(Math.log2(Math.max(8, 2 * (isFixed ? records : records.capacity))));
    this.#records = isFixed ? null : records;
    this.#mask = (isFixed ? buckets : Math.min(buckets, BUCKETS_MIN)) - 1;
    this.#buckets = isFixed ? new Uint32Array(buckets) : new Uint32Array(records.memory.reserve(4 * buckets));
    this.#spare = isFixed ? this.#buckets : new Uint32Array(records.memory.reserve(4 * buckets));
    this.#hashes = isFixed ? new Int32Array(records) : records.column(Int32Array);
    this.keys = isFixed ? new Int32Array(records * 4) : records.column(Int32Array, 4);
  }

  /** Returns the record with this key, or `NOT_FOUND`. `hash` must be the same as at `insert`. */
  find(hash: number, a: number, b: number, c: number, d: number): number {
    const buckets = this.#buckets;
    const keys = this.keys;
    const mask = this.#mask;
    // The stored words are signed, so the arguments are converted once.
    const a0 = a | 0;
    const b0 = b | 0;
    const c0 = c | 0;
    const d0 = d | 0;
    let bucket = hash & mask;
    for (;;) {
      const entry = buckets[bucket]!; // masked
      if (entry === 0) return NOT_FOUND;
      const at = (entry - 1) * 4;
      if (keys[at] === a0 && keys[at + 1] === b0 && keys[at + 2] === c0 && keys[at + 3] === d0) return entry - 1;
      bucket = (bucket + 1) & mask;
    }
  }

  /**
   * Iterates over the records whose key begins with the words a, b, c. `hash` must depend only on these. `after` is the
   * previous result, or `NOT_FOUND` to get the first record. Returns `NOT_FOUND` at the end.
   */
  findNext(hash: number, a: number, b: number, c: number, after: number): number {
    const keys = this.keys;
    let isBehind = after === NOT_FOUND;
    for (let bucket = hash & this.#mask; ; bucket = (bucket + 1) & this.#mask) {
      const record = this.#buckets[bucket]! - 1; // masked
      if (record === NOT_FOUND) return NOT_FOUND;
      const at = record * 4;
      if (isBehind && keys[at] === (a | 0) && keys[at + 1] === (b | 0) && keys[at + 2] === (c | 0)) return record;
      isBehind ||= record === after;
    }
  }

  /** Adds `record` with a key that is not in the index. */
  insert(record: number, hash: number, a: number, b: number, c: number, d: number): void {
    const at = record * 4;
    this.keys[at] = a;
    this.keys[at + 1] = b;
    this.keys[at + 2] = c;
    this.keys[at + 3] = d;
    this.#hashes[record] = hash;
    if (2 * this.size++ > this.#mask) this.#resize(2 * (this.#mask + 1));
    this.#place(record);
  }

  #place(record: number): void {
    let bucket = this.#hashes[record]! & this.#mask;
    while (this.#buckets[bucket] !== 0) bucket = (bucket + 1) & this.#mask;
    this.#buckets[bucket] = record + 1;
  }

  #resize(buckets: number): void {
    const before = this.#buckets.subarray(0, this.#mask + 1);
    [this.#buckets, this.#spare] = [this.#spare, this.#buckets];
    this.#mask = buckets - 1;
    for (let at = 0; at < before.length; at++) if (before[at] !== 0) this.#place(before[at]! - 1);
    this.#records!.memory.discard(new Uint8Array(before.buffer, 0, before.byteLength)); // a fixed index never resizes
  }

  /** Removes a record that is in the index. */
  remove(record: number): void {
    const buckets = this.#buckets;
    const mask = this.#mask;
    let hole = this.#hashes[record]! & mask;
    while (buckets[hole] !== record + 1) hole = (hole + 1) & mask;
    let bucket = hole;
    for (;;) {
      bucket = (bucket + 1) & mask;
      const entry = buckets[bucket]!;
      if (entry === 0) break;
      // An entry may move into the hole unless its home bucket lies cyclically in (hole, bucket].
      const home = this.#hashes[entry - 1]! & mask;
      if (((bucket - home) & mask) >= ((bucket - hole) & mask)) {
        buckets[hole] = entry;
        hole = bucket;
      }
    }
    buckets[hole] = 0;
    if (16 * --this.size < mask && mask >= BUCKETS_MIN && this.#records !== null) this.#resize((mask + 1) / 2);
  }
}
