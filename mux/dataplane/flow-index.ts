/**
 * Finds the records of the flow table by their keys, for the pipeline and for the kernel's program (`find_entry` in
 * `mux/kernel/bpf/balance.h`).
 *
 *     place --> buckets [ . 3 . 1 0 . . ]     open addressing, linear probing, at most half full
 *                           |                 0 is empty; else the high bits of the place, and record + 1
 *                           v
 *               records [ 16 words | 16 words | ... ]
 *
 * A look-up reads one cache line of buckets, and one record if the flow has any. The *place* of a flow is a keyed hash
 * that costs a fraction of the flow hash. It never leaves the MUX, so clients cannot aim at a bucket.
 */
import { mixWords } from "../../lib/dataplane/flow-hash.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import { PORTS, PROTOCOL, RECORD_SHIFT, SOURCE0, SOURCE1, SOURCE2, SOURCE3, VIP } from "./flow-record.js";

export class FlowIndex {
  readonly #records: Int32Array;
  readonly #buckets: Int32Array;
  readonly #moved: () => void;
  #mask: number;
  #key0 = 0;
  #key1 = 0;

  /** `count` of the buckets are in use. `moved` is called when a record has been copied to another bucket. */
  constructor(records: Int32Array, buckets: Int32Array, count: number, moved: () => void) {
    this.#records = records;
    this.#buckets = buckets;
    this.#mask = count - 1;
    this.#moved = moved;
  }

  /** Sets the site's key of the flow hash, 8 bytes. The index must be empty. */
  setKey(key: Uint8Array): void {
    const view = new DataView(key.buffer, key.byteOffset, key.byteLength);
    this.#key0 = view.getInt32(0, true);
    this.#key1 = view.getInt32(4, true);
  }

  /** Forgets all records. `count`: number of buckets from now on, a power of two. */
  clear(count = this.#mask + 1): void {
    this.#buckets.fill(0, 0, count);
    this.#mask = count - 1;
  }

  placeOf(a: number, b: number, c: number, d: number, vipId: number, ports: number, protocol: number): number {
    const prefix = (a | b) === 0 ? c : mixWords(a ^ this.#key1, b, c, 0);
    return mixWords(d ^ this.#key0, ports, ((vipId << 9) | protocol) ^ this.#key1, prefix);
  }

  placeOfRecord(entry: number): number {
    const words = this.#records;
    const at = entry << RECORD_SHIFT;
    return this.placeOf(
      words[at + SOURCE0]!,
      words[at + SOURCE1]!,
      words[at + SOURCE2]!,
      words[at + SOURCE3]!,
      words[at + VIP]!,
      words[at + PORTS]!,
      words[at + PROTOCOL]!,
    );
  }

  /** Returns the record, or `NOT_FOUND`. `header` has the client's address. */
  find(header: PacketHeader, vipId: number, ports: number, protocol: number): number {
    const { source0, source1, source2, source3 } = header;
    const buckets = this.#buckets;
    const words = this.#records;
    const mask = this.#mask;
    const place = this.placeOf(source0, source1, source2, source3, vipId, ports, protocol);
    for (let bucket = place & mask; ; bucket = (bucket + 1) & mask) {
      const word = buckets[bucket]!; // masked
      if (word === 0) return NOT_FOUND;
      if (((word ^ place) & ~mask) !== 0) continue;
      const entry = (word & mask) - 1;
      const at = entry << RECORD_SHIFT;
      if (
        words[at + SOURCE3] === source3 &&
        words[at + PORTS] === ports &&
        words[at + VIP] === vipId &&
        words[at + PROTOCOL] === protocol &&
        words[at + SOURCE2] === source2 &&
        words[at + SOURCE1] === source1 &&
        words[at + SOURCE0] === source0
      )
        return entry;
    }
  }

  /** The record has its key already. */
  add(entry: number): void {
    const mask = this.#mask;
    const place = this.placeOfRecord(entry);
    let bucket = place & mask;
    while (this.#buckets[bucket] !== 0) bucket = (bucket + 1) & mask;
    this.#buckets[bucket] = (place & ~mask) | (entry + 1);
  }

  /** Leads the key of `entry` to its copy. */
  replace(entry: number, copy: number): void {
    this.#buckets[this.#bucketOf(entry)]! += copy - entry;
  }

  /** Moves later records of the run back instead of leaving a tombstone, so that look-ups stay short. */
  remove(entry: number): void {
    const buckets = this.#buckets;
    const mask = this.#mask;
    let hole = this.#bucketOf(entry);
    for (let bucket = (hole + 1) & mask; buckets[bucket] !== 0; bucket = (bucket + 1) & mask) {
      const other = buckets[bucket]!;
      // A record may move into the hole unless its home bucket lies cyclically in (hole, bucket].
      const home = this.placeOfRecord((other & mask) - 1) & mask;
      if (((bucket - home) & mask) < ((bucket - hole) & mask)) continue;
      buckets[hole] = other;
      hole = bucket;
      this.#moved();
    }
    buckets[hole] = 0;
  }

  #bucketOf(entry: number): number {
    const mask = this.#mask;
    let bucket = this.placeOfRecord(entry) & mask;
    while ((this.#buckets[bucket]! & mask) !== entry + 1) bucket = (bucket + 1) & mask;
    return bucket;
  }
}
