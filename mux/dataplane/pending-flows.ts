/** The pipeline's access to the pending flows of the kernel's program. `mux/kernel/bpf/mux-pending.h` explains them. */
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { inWords } from "../../lib/dataplane/struct-layout.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { UNTRUSTED } from "./flow-queues.js";
import { CLASS_BITS, CLASS_SHIFT, MEMBER_BITS, PINNED } from "./flow-record.js";
import { KERNEL_LAYOUT, type KernelMemory } from "./offload/kernel-memory.js";

const { pending_flow: PENDING, shared: SHARED, new_flow: NEW_FLOW, flow_id: ID, binding: BINDING } = KERNEL_LAYOUT;
const BUCKET = inWords(MUX_BPF.structs.pending_bucket);
const IS_CONFIRMED = 1 << 28;
const IS_CLOSED = 1 << 30;
const IS_RETURNED = 1 << 31;

export class PendingFlows {
  readonly #words: Int32Array;
  readonly #tags: Int32Array;
  readonly #shared: Int32Array;
  readonly #mask: number;

  constructor({ arrays, shared, sizes }: KernelMemory) {
    this.#words = new Int32Array(arrays.pending_buckets);
    this.#tags = new Int32Array(arrays.pending_tags);
    this.#shared = new Int32Array(shared);
    this.#mask = sizes.pendingBuckets - 1;
  }

  forgetAll(): void {
    this.#shared[SHARED.pending_epoch]!++;
  }

  forget(tableHash: number): void {
    const at = this.#find(tableHash);
    if (at !== NOT_FOUND) this.#words[at + PENDING.table_hash] = ~tableHash;
  }

  /** Stores a flow that has had one packet, like `store_pending` in `mux-pending.h`. `word`: member and idle class. */
  store(tableHash: number, hash: number, word: number, generation: number): void {
    const words = this.#words;
    const first = (tableHash & this.#mask) * BUCKET.words;
    const own = this.#find(tableHash);
    words.copyWithin(first + PENDING.words, first, own === NOT_FOUND ? first + 2 * PENDING.words : own);
    words[first + PENDING.check] = this.#checkOf(hash, word, generation);
    words[first + PENDING.table_hash] = tableHash;
    words[first + PENDING.member] = word;
    words[first + PENDING.generation] = generation;
    words[first + PENDING.seen] = this.#shared[SHARED.now]!;
    let tags = 0;
    for (let at = 2; at >= 0; at--)
      tags = (tags << 8) | (words[first + at * PENDING.words + PENDING.table_hash]! >>> 24);
    this.#tags[tableHash & this.#mask] = tags;
  }

  /** True if an unexpired pending flow has this table hash and flow hash. */
  has(tableHash: number, hash: number, protocol: number): boolean {
    return this.#findLive(tableHash, hash, protocol) !== NOT_FOUND;
  }

  isClosed(tableHash: number): boolean {
    const at = this.#find(tableHash);
    return at !== NOT_FOUND && (this.#words[at + PENDING.member]! & IS_CLOSED) !== 0;
  }

  /** True if the eBPF program has redispatched the flow's SYN to a member other than `member`. */
  hasLeft(tableHash: number, member: number): boolean {
    const at = this.#find(tableHash);
    const word = at === NOT_FOUND ? 0 : this.#words[at + PENDING.member]!;
    return (word & IS_RETURNED) !== 0 && (word & MEMBER_BITS) !== member;
  }

  /** Fills `record`, a `new_flow` of which only `id` is set, from its pending UDP flow. False: there is none. */
  readDatagrams(tableHash: number, record: Int32Array): boolean {
    const at = this.#findLive(tableHash, record[NEW_FLOW.id + ID.hash]!, PROTOCOL_UDP);
    if (at === NOT_FOUND) return false;
    const member = this.#words[at + PENDING.member]!;
    record[NEW_FLOW.binding + BINDING.member] = member & (PINNED | MEMBER_BITS);
    record[NEW_FLOW.binding + BINDING.generation] = this.#words[at + PENDING.generation]!;
    record[NEW_FLOW.idle_class] = (member >>> CLASS_SHIFT) & CLASS_BITS;
    record[NEW_FLOW.now] = this.#shared[SHARED.now]!;
    return true;
  }

  /** Returns the offset of an unexpired pending flow, or `NOT_FOUND`. Must match `find_pending` in `mux-pending.h`. */
  #findLive(tableHash: number, hash: number, protocol: number): number {
    const at = this.#find(tableHash);
    if (at === NOT_FOUND) return NOT_FOUND;
    const words = this.#words;
    const shared = this.#shared;
    const member = words[at + PENDING.member]!;
    if (words[at + PENDING.check] !== this.#checkOf(hash, member, words[at + PENDING.generation]!)) return NOT_FOUND;
    const idleMs = shared[SHARED.lifetimes + ((member >>> CLASS_SHIFT) & CLASS_BITS)]!;
    const singleMs = Math.max(shared[SHARED.lifetimes + UNTRUSTED]!, protocol === PROTOCOL_TCP ? 0 : idleMs);
    const lifetimeMs = (member & IS_CONFIRMED) === 0 ? singleMs : idleMs;
    return (shared[SHARED.now]! - words[at + PENDING.seen]!) >>> 0 < lifetimeMs ? at : NOT_FOUND;
  }

  #checkOf(hash: number, word: number, generation: number): number {
    return hash ^ this.#shared[SHARED.pending_epoch]! ^ word ^ ((generation << 16) | (generation >>> 16));
  }

  #find(tableHash: number): number {
    const first = (tableHash & this.#mask) * BUCKET.words;
    for (let at = first; at + PENDING.words <= first + BUCKET.words; at += PENDING.words)
      if (this.#words[at + PENDING.table_hash] === tableHash) return at;
    return NOT_FOUND;
  }
}
