/**
 * The table of ports of the kernel's program (`struct port` in `mux/kernel/bpf/mux.h`): rules, inbound NAT ports, SNAT
 * ranges, and the DIPs that these name. It is a hash table in shared memory, so a change needs no system call, and is
 * in force when its method returns.
 *
 * Invariants
 * (K1) A record never moves, and is changed in place, so a concurrent look-up by the program cannot miss it.
 * (K2) A bucket counts the records that overflowed from it. If there are any, a search continues in the next bucket.
 *      After four such buckets the program leaves the packet to the pipeline.
 */
import { mixWords } from "../../../lib/dataplane/flow-hash.js";
import { MUX_BPF } from "../../../lib/dataplane/kernel-layouts.js";
import { inWords, WORD_BYTES } from "../../../lib/dataplane/struct-layout.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import type { KernelMemory } from "./kernel-memory.js";

const BUCKET = inWords(MUX_BPF.structs.port_bucket);
const PORT = inWords(MUX_BPF.structs.port);
const OWNER = MUX_BPF.structs.owner;

/** Fields of `struct owner` that concern flows with state. */
export interface FlowOptions {
  readonly distribution: number;
  readonly idleClass: number;
  /** Bits of `enum rule_flag`. */
  readonly flags: number;
  readonly ruleBit: number;
}

export const NO_OPTIONS: FlowOptions = { distribution: 0, idleClass: 0, flags: 0, ruleBit: 0 };

const PROBES_MAX = 4;

type PortRecord = readonly [id: number, key: number, target: number, options: FlowOptions];

export class KernelPorts {
  size = 0;
  readonly #ordered: KernelMemory["ordered"];
  readonly #words: Int32Array;
  readonly #bytes: Uint8Array;
  #mask: number;
  /** Records that did not fit, by `nameOf`. The pipeline handles their packets until the table is resized. */
  readonly #spilled = new Map<string, PortRecord>();

  constructor({ arrays, sizes, ordered }: KernelMemory) {
    this.#ordered = ordered;
    this.#words = new Int32Array(arrays.port_buckets);
    this.#bytes = new Uint8Array(arrays.port_buckets);
    this.#mask = sizes.portBuckets - 1;
  }

  put(id: number, key: number, target: number, options = NO_OPTIONS): void {
    const words = this.#words;
    let at = this.#find(id, key);
    if (at === NOT_FOUND && !this.#isSpilled(id, key)) at = this.#take(id, key);
    if (at === NOT_FOUND) {
      this.#spilled.set(nameOf(id, key), [id, key, target, options]);
      return;
    }
    const owner = (at + PORT.owner) * WORD_BYTES;
    this.#bytes[owner + OWNER.flags] = options.flags; // before `target`: `IS_MOVED` must precede the new pool
    this.#bytes[owner + OWNER.distribution] = options.distribution;
    this.#bytes[owner + OWNER.idle_class] = options.idleClass;
    this.#bytes[owner + OWNER.rule_bit] = options.ruleBit;
    words[(owner + OWNER.target) / WORD_BYTES] = target;
    words[at + PORT.id] = id;
    this.#ordered.store(words, at + PORT.key, key);
    this.#setEnd(at);
  }

  remove(id: number, key: number): void {
    const at = this.#find(id, key);
    if (at !== NOT_FOUND) this.#ordered.store(this.#words, at + PORT.key, 0);
    else if (!this.#spilled.delete(nameOf(id, key))) return;
    if (at !== NOT_FOUND) this.#setEnd(at);
    this.size--;
    const own = at === NOT_FOUND ? NOT_FOUND : at - (at % BUCKET.words);
    for (let probe = 0; probe < PROBES_MAX && this.#bucketOf(id, key, probe) !== own; probe++)
      this.#words[this.#bucketOf(id, key, probe) + BUCKET.spilled]!--;
  }

  /** Gives the table this many buckets. `remap` replaces its memory by one that the program does not read yet. */
  resize(buckets: number, remap: () => void): void {
    const before = buckets === this.#mask + 1 ? null : this.#records();
    remap();
    if (before === null) return;
    this.#words.fill(0, 0, buckets * BUCKET.words);
    this.#mask = buckets - 1;
    this.#spilled.clear();
    this.size = 0;
    for (const record of before) this.put(...record);
  }

  /** Updates `end` of the bucket with the record at `at`: the number of records that the eBPF program compares. */
  #setEnd(at: number): void {
    const bucket = at - (at % BUCKET.words);
    let end = MUX_BPF.lengths.port_bucket.ports;
    while (end > 0 && this.#words[bucket + BUCKET.ports + (end - 1) * PORT.words + PORT.key] === 0) end--;
    this.#ordered.store(this.#words, bucket + BUCKET.end, end);
  }

  #records(): readonly PortRecord[] {
    const records = [...this.#spilled.values()];
    for (let bucket = 0; bucket <= this.#mask * BUCKET.words; bucket += BUCKET.words)
      for (let at = bucket + BUCKET.ports; at < bucket + BUCKET.words; at += PORT.words)
        if (this.#words[at + PORT.key] !== 0) records.push(this.#recordAt(at));
    return records;
  }

  #recordAt(at: number): PortRecord {
    const byte = (field: number): number => this.#bytes[(at + PORT.owner) * WORD_BYTES + field]!;
    const word = (field: number): number => this.#words[at + field]!;
    const options = {
      distribution: byte(OWNER.distribution),
      idleClass: byte(OWNER.idle_class),
      flags: byte(OWNER.flags),
      ruleBit: byte(OWNER.rule_bit),
    };
    return [word(PORT.id), word(PORT.key), word(PORT.owner + OWNER.target / WORD_BYTES), options];
  }

  #bucketOf(id: number, key: number, probe: number): number {
    return ((mixWords(0, 0, id, key) + probe) & this.#mask) * BUCKET.words;
  }

  #isSpilled(id: number, key: number): boolean {
    return this.#spilled.size > 0 && this.#spilled.has(nameOf(id, key));
  }

  #find(id: number, key: number): number {
    const words = this.#words;
    for (let probe = 0; probe < PROBES_MAX; probe++) {
      const bucket = this.#bucketOf(id, key, probe);
      for (let at = bucket + BUCKET.ports; at < bucket + BUCKET.words; at += PORT.words)
        if (words[at + PORT.key] === key && words[at + PORT.id] === (id | 0)) return at;
      if (words[bucket + BUCKET.spilled] === 0) break;
    }
    return NOT_FOUND;
  }

  /** Counts a new record, and returns the offset of a free one. `NOT_FOUND`: all probed buckets are full. */
  #take(id: number, key: number): number {
    const words = this.#words;
    this.size++;
    for (let probe = 0; probe < PROBES_MAX; probe++) {
      const bucket = this.#bucketOf(id, key, probe);
      for (let at = bucket + BUCKET.ports; at < bucket + BUCKET.words; at += PORT.words)
        if (words[at + PORT.key] === 0) return at;
      this.#ordered.store(words, bucket + BUCKET.spilled, words[bucket + BUCKET.spilled]! + 1); // (K2)
    }
    return NOT_FOUND;
  }
}

const nameOf = (id: number, key: number): string => `${id | 0} ${key}`;
