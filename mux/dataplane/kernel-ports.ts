/**
 * The table of ports of the kernel's program (`struct port` in `mux/kernel/bpf/mux.h`): rules, inbound NAT ports, SNAT
 * ranges, and the DIPs that these name. It is a hash table in shared memory, so a change needs no system call, and is
 * in force when its method returns.
 *
 * Invariants
 * (K1) A record never moves, and is changed in place. The program therefore does not miss one that stays.
 * (K2) A bucket counts the records that have found no room in it. The program then takes no record for missing, and
 * leaves the packet to the pipeline.
 */
import { mixWords } from "../../lib/dataplane/flow-hash.js";
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { inWords, WORD_BYTES } from "../../lib/dataplane/struct-layout.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { KernelMemory } from "./kernel-memory.js";

const BUCKET = inWords(MUX_BPF.structs.port_bucket);
const PORT = inWords(MUX_BPF.structs.port);
const OWNER = MUX_BPF.structs.owner;

/** Fields of `struct owner` that concern flows with state. */
export interface FlowOptions {
  readonly distribution: number;
  readonly idleClass: number;
  readonly isMoved: boolean;
}

const NO_OPTIONS: FlowOptions = { distribution: 0, idleClass: 0, isMoved: false };

export class KernelPorts {
  readonly #ordered: KernelMemory["ordered"];
  readonly #words: Int32Array;
  readonly #bytes: Uint8Array;
  readonly #mask: number;
  /** Records without room, by `nameOf`. They stay with the pipeline until they are removed. */
  readonly #spilled = new Set<string>();

  constructor({ portBuckets, ordered }: Pick<KernelMemory, "portBuckets" | "ordered">) {
    this.#ordered = ordered;
    this.#words = new Int32Array(portBuckets);
    this.#bytes = new Uint8Array(portBuckets);
    this.#mask = this.#words.length / BUCKET.words - 1;
  }

  put(id: number, key: number, target: number, options = NO_OPTIONS): void {
    const words = this.#words;
    const bucket = this.#bucketOf(id, key);
    if (words[bucket + BUCKET.spilled] !== 0 && this.#spilled.has(nameOf(id, key))) return;
    let at = this.#find(bucket, id, key);
    if (at === NOT_FOUND) at = this.#findFree(bucket);
    if (at === NOT_FOUND) {
      this.#spilled.add(nameOf(id, key));
      this.#ordered.store(words, bucket + BUCKET.spilled, words[bucket + BUCKET.spilled]! + 1); // (K2)
      return;
    }
    const owner = (at + PORT.owner) * WORD_BYTES;
    this.#bytes[owner + OWNER.is_moved] = options.isMoved ? 1 : 0; // before the pool that it warns of
    this.#bytes[owner + OWNER.distribution] = options.distribution;
    this.#bytes[owner + OWNER.idle_class] = options.idleClass;
    words[(owner + OWNER.target) / WORD_BYTES] = target;
    words[at + PORT.id] = id;
    this.#ordered.store(words, at + PORT.key, key);
  }

  /** Clears `isMoved` of a record. */
  settle(id: number, key: number): void {
    const at = this.#find(this.#bucketOf(id, key), id, key);
    if (at !== NOT_FOUND) this.#bytes[(at + PORT.owner) * WORD_BYTES + OWNER.is_moved] = 0;
  }

  remove(id: number, key: number): void {
    const bucket = this.#bucketOf(id, key);
    const at = this.#find(bucket, id, key);
    if (at !== NOT_FOUND) this.#ordered.store(this.#words, at + PORT.key, 0);
    else if (this.#spilled.delete(nameOf(id, key))) this.#words[bucket + BUCKET.spilled]!--;
  }

  #bucketOf(id: number, key: number): number {
    return (mixWords(id, key, 0, 0) & this.#mask) * BUCKET.words;
  }

  #find(bucket: number, id: number, key: number): number {
    const words = this.#words;
    for (let at = bucket + BUCKET.ports; at < bucket + BUCKET.words; at += PORT.words)
      if (words[at + PORT.key] === key && words[at + PORT.id] === (id | 0)) return at;
    return NOT_FOUND;
  }

  #findFree(bucket: number): number {
    for (let at = bucket + BUCKET.ports; at < bucket + BUCKET.words; at += PORT.words)
      if (this.#words[at + PORT.key] === 0) return at;
    return NOT_FOUND;
  }
}

const nameOf = (id: number, key: number): string => `${id} ${key}`;
