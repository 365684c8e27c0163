/**
 * Records of ended flows, for questions that come minutes or hours later. They are kept in a ring: a new record
 * replaces the oldest one. A copy on disk survives a restart of the agent (`control/kept-flows.ts`).
 */
import { FLOW_ENDS } from "./flow-ends.js";
import { CHECKSUM, endedAtMs, RECORD_WORDS, type RecordParts, writeRecord } from "./flow-record.js";

/** Maximum number of records that `changes` returns at once, 48 KiB. */
const PART_MAX = 256;
const RECORD_BYTES = RECORD_WORDS * 4;

export class EndedFlows {
  /** Ended flows since the start, by index in `FLOW_ENDS`. */
  readonly counts = new Float64Array(FLOW_ENDS.length);
  /** Difference between the time since 1970 and the clock of the data plane, in ms. */
  wallAheadMs = 0;
  /** Age in ms after which a record is no longer found. */
  ageMaxMs = Infinity;
  readonly words: Int32Array;
  readonly #capacity: number;
  readonly #parts: RecordParts;
  /** Total number of records written to the ring, and how many of them were copied to disk. */
  #written = 0;
  #copied = 0;
  #seed = 0;

  constructor(capacity: number, parts: RecordParts) {
    this.#parts = parts;
    this.#capacity = capacity;
    this.words = new Int32Array(capacity * RECORD_WORDS);
  }

  /** Records a NAT entry that is about to be removed or to begin a new connection. `end`: index in `FLOW_ENDS`. */
  push(entry: number, end: number, nowMs: number): void {
    this.counts[end]!++;
    if (this.#capacity === 0) return;
    const at = (this.#written++ % this.#capacity) * RECORD_WORDS;
    writeRecord(this.#parts, entry, { nowMs, wallMs: nowMs + this.wallAheadMs, end }, this.words, at);
  }

  /** Number of records that can be found. */
  get size(): number {
    return Math.min(this.#written, this.#capacity);
  }

  /** Indexes of the records in `words`, newest first, as long as `visit` returns true. */
  walk(nowMs: number, visit: (at: number) => boolean): void {
    const sinceMs = nowMs + this.wallAheadMs - this.ageMaxMs;
    const oldest = this.#written - this.size;
    for (let n = this.#written - 1; n >= oldest; n--) {
      const at = (n % this.#capacity) * RECORD_WORDS;
      if (endedAtMs(this.words, at) < sinceMs || !visit(at)) return;
    }
  }

  // ---- copy on disk ----

  /** Restores the records that a previous process has saved. `seed`: checksum seed for the format and the cluster. */
  inherit(bytes: Uint8Array, seed: number): void {
    this.#seed = seed;
    const former = new Int32Array(Math.floor(bytes.length / RECORD_BYTES) * RECORD_WORDS);
    new Uint8Array(former.buffer).set(bytes.subarray(0, former.length * 4));
    const indexes: number[] = [];
    for (let at = 0; at < former.length; at += RECORD_WORDS)
      if (former[at + CHECKSUM] === checksum(former, at, seed)) indexes.push(at);
    indexes.sort((a, b) => endedAtMs(former, a) - endedAtMs(former, b));
    for (const at of indexes.slice(Math.max(0, indexes.length - this.#capacity)))
      this.words.set(former.subarray(at, at + RECORD_WORDS), this.#written++ * RECORD_WORDS);
  }

  /** Next records that are not on disk yet, as bytes at an offset; null: there are none. */
  changes(): { readonly offset: number; readonly bytes: Uint8Array } | null {
    if (this.#copied === this.#written) return null;
    const from = Math.max(this.#copied, this.#written - this.#capacity);
    const index = from % this.#capacity;
    const count = Math.min(this.#written - from, this.#capacity - index, PART_MAX);
    const part = this.words.slice(index * RECORD_WORDS, (index + count) * RECORD_WORDS);
    for (let at = 0; at < part.length; at += RECORD_WORDS) part[at + CHECKSUM] = checksum(part, at, this.#seed);
    this.#copied = from + count;
    return { offset: index * RECORD_BYTES, bytes: new Uint8Array(part.buffer) };
  }
}

/** Multiplicative hash of the record's words. */
function checksum(words: Int32Array, at: number, seed: number): number {
  let sum = seed | 1;
  for (let word = CHECKSUM + 1; word < RECORD_WORDS; word++) {
    sum = Math.imul(sum ^ words[at + word]!, 0x9e37_79b1);
    sum ^= sum >>> 15;
  }
  return sum;
}
