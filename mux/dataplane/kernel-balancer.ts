/**
 * Tables from which the kernel's program selects the DIP of a new TCP connection (`lib/linux/bpf/balance.h`). They
 * repeat the VIPs, rules and Maglev tables of the pipeline, so both select the same DIP.
 *
 *     vipBuckets   hash of the address           -> id and slot of the VIP
 *     ruleBuckets  hash of VIP id and service    -> pool, distribution
 *     pools        per pool                      -> index and size of its Maglev table
 *     maglev       per slot of these tables      -> member
 *     members      per member                    -> DIP (`MemberTable.dipSlot`)
 *
 * The kernel reads while this process writes. A record therefore becomes valid with its last word. What finds no room
 * here is left to the pipeline: the program passes it the SYNs that it cannot handle.
 */
import { mixWords } from "../../lib/dataplane/flow-hash.js";
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { MuxRuleItem } from "../../lib/dataplane/mux-items.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { KERNEL_LAYOUT, type KernelMemory } from "./kernel-tables.js";
import type { Pool } from "./pool-table.js";

/** Number of VIPs or rules in a bucket. */
const IN_BUCKET = MUX_BPF.lengths.vip_bucket.vips;

const { vip_address: VIP, rule: RULE, pool: POOL, shared: SHARED } = KERNEL_LAYOUT;

interface PlacedPool {
  /** Index in `pools`. */
  readonly index: number;
  /** Number of rules that refer to the pool, plus one if `hasTable`. */
  uses: number;
  /** False for a pool that does not exist, or for which there was no room when it was added. */
  hasTable: boolean;
  /** Index and size of its part of `maglev`. */
  first: number;
  size: number;
}

export class KernelBalancer {
  readonly #ordered: KernelMemory["ordered"];
  readonly #shared: Int32Array;
  readonly #vips: Int32Array;
  readonly #rules: Int32Array;
  readonly #pools: Int32Array;
  readonly #maglev: Int32Array;
  readonly #placed = new Map<number, PlacedPool>();
  /** Pool of each rule, by the rule's index in `#rules`. */
  readonly #poolOfRule = new Map<number, number>();
  readonly #freePools: number[] = [];
  #poolEnd = 0;
  /** Free parts of `maglev` by size. Pools have one of ten sizes. */
  readonly #freeParts = new Map<number, number[]>();
  #partEnd = 0;
  #hasKey = false;
  #isPaused = false;

  constructor({ shared, vipBuckets, ruleBuckets, pools, maglev, ordered }: KernelMemory) {
    this.#ordered = ordered;
    this.#shared = new Int32Array(shared);
    this.#vips = new Int32Array(vipBuckets);
    this.#rules = new Int32Array(ruleBuckets);
    this.#pools = new Int32Array(pools);
    this.#maglev = new Int32Array(maglev);
  }

  /** Sets the key of the flow hash, 8 bytes. Null: the pipeline gets all SYNs. */
  setKey(key: Uint8Array | null): void {
    this.#hasKey = false;
    this.#update();
    if (key === null) return;
    const view = new DataView(key.buffer, key.byteOffset, key.byteLength);
    this.#shared[SHARED.hash_key] = view.getInt32(0, true);
    this.#shared[SHARED.hash_key + 1] = view.getInt32(4, true);
    this.#hasKey = true;
    this.#update();
  }

  /** While paused, the pipeline gets all SYNs. */
  pause(isPaused: boolean): void {
    this.#isPaused = isPaused;
    this.#update();
  }

  putVip(address: AddressWords, vipId: number, slot: number): void {
    const at = placeIn(this.#vips, VIP.words, hashOf(address), (index) => this.#isVip(index, address), VIP.id);
    if (at === NOT_FOUND) return;
    const words = this.#vips;
    words[at + VIP.id] = 0;
    words.set(address, at + VIP.address);
    words[at + VIP.vip] = slot;
    this.#ordered.store(words, at + VIP.id, vipId);
  }

  removeVip(address: AddressWords): void {
    const at = placeIn(this.#vips, VIP.words, hashOf(address), (index) => this.#isVip(index, address), NOT_FOUND);
    if (at !== NOT_FOUND) this.#vips[at + VIP.id] = 0;
  }

  #isVip(at: number, address: AddressWords): boolean {
    const words = this.#vips;
    return words[at + VIP.id] !== 0 && address.every((word, index) => words[at + VIP.address + index] === word);
  }

  /** Stores a rule for one TCP port. The pipeline handles all other rules. */
  putRule(item: MuxRuleItem): void {
    if (item.protocol !== PROTOCOL_TCP || item.port === 0) return;
    this.removeRule(item);
    const at = this.#ruleAt(item, RULE.service);
    const pool = at === NOT_FOUND ? null : this.#use(item.poolId);
    if (pool === null) return;
    this.#poolOfRule.set(at, item.poolId);
    const words = this.#rules;
    words[at + RULE.vip_id] = item.vipId;
    words[at + RULE.pool] = pool.index;
    words[at + RULE.distribution] = item.distribution ?? 0;
    this.#ordered.store(words, at + RULE.service, serviceOf(item));
  }

  removeRule(item: Pick<MuxRuleItem, "vipId" | "protocol" | "port">): void {
    const at = this.#ruleAt(item, NOT_FOUND);
    if (at === NOT_FOUND) return;
    this.#rules[at + RULE.service] = 0;
    this.#release(this.#poolOfRule.get(at)!); // every stored rule has a pool
    this.#poolOfRule.delete(at);
  }

  /** Returns the index of a stored rule. Otherwise that of a free record, if `free` is the word that shows it. */
  #ruleAt(item: Pick<MuxRuleItem, "vipId" | "protocol" | "port">, free: number): number {
    const service = serviceOf(item);
    const words = this.#rules;
    const isRule = (at: number): boolean =>
      words[at + RULE.service] === service && words[at + RULE.vip_id] === item.vipId;
    return placeIn(words, RULE.words, mixWords(item.vipId, service, 0, 0), isRule, free);
  }

  /** Stores the Maglev table of a pool that has been added or changed. */
  putPool(pool: Pick<Pool, "poolId" | "slots" | "members">): void {
    const known = this.#placed.get(pool.poolId);
    const placed = known?.hasTable === true ? known : this.#use(pool.poolId);
    if (placed === null) return;
    placed.hasTable = true;
    const { slots, members } = pool;
    const at = placed.index * POOL.words;
    if (slots.length !== placed.size) {
      this.#pools[at + POOL.slots] = 0;
      this.#freePart(placed);
      this.#takePart(placed, slots.length);
    }
    const maglev = this.#maglev;
    for (let slot = 0; slot < placed.size; slot++) maglev[placed.first + slot] = members[slots[slot]!]!; // in range
    this.#pools[at + POOL.first] = placed.first;
    this.#ordered.store(this.#pools, at + POOL.slots, placed.size);
  }

  removePool(poolId: number): void {
    const placed = this.#placed.get(poolId);
    if (placed?.hasTable !== true) return;
    placed.hasTable = false;
    this.#pools[placed.index * POOL.words + POOL.slots] = 0;
    this.#freePart(placed);
    this.#release(poolId);
  }

  // ---- indexes ----

  #use(poolId: number): PlacedPool | null {
    let placed = this.#placed.get(poolId);
    if (placed === undefined) {
      const isFull = this.#freePools.length === 0 && (this.#poolEnd + 1) * POOL.words > this.#pools.length;
      if (isFull) return null;
      placed = { index: this.#freePools.pop() ?? this.#poolEnd++, uses: 0, hasTable: false, first: 0, size: 0 };
      this.#placed.set(poolId, placed);
    }
    placed.uses++;
    return placed;
  }

  #release(poolId: number): void {
    const placed = this.#placed.get(poolId)!; // in use
    if (--placed.uses > 0) return;
    this.#placed.delete(poolId);
    this.#freePools.push(placed.index);
  }

  /** Leaves the size at 0 if there is no room. */
  #takePart(placed: PlacedPool, size: number): void {
    const free = this.#freeParts.get(size)?.pop();
    if (free === undefined && this.#partEnd + size > this.#maglev.length) return;
    placed.first = free ?? this.#partEnd;
    placed.size = size;
    if (free === undefined) this.#partEnd += size;
  }

  #freePart(placed: PlacedPool): void {
    if (placed.size === 0) return;
    const parts = this.#freeParts.get(placed.size);
    if (parts === undefined) this.#freeParts.set(placed.size, [placed.first]);
    else parts.push(placed.first);
    placed.size = 0;
  }

  #update(): void {
    this.#ordered.store(this.#shared, SHARED.balances, this.#hasKey && !this.#isPaused ? 1 : 0);
  }
}

const hashOf = (address: AddressWords): number => mixWords(address[0], address[1], address[2], address[3]);

const serviceOf = ({ protocol, port }: Pick<MuxRuleItem, "protocol" | "port">): number => (protocol << 16) | port;

/**
 * Returns the offset of a record in its bucket: the one for which `isIt` is true, else a free one. `free` is the word
 * of a record that is 0 if it is free; `NOT_FOUND`: free ones do not count.
 */
function placeIn(
  words: Int32Array,
  recordWords: number,
  hash: number,
  isIt: (at: number) => boolean,
  free: number,
): number {
  const bucketWords = recordWords * IN_BUCKET;
  const first = (hash & (words.length / bucketWords - 1)) * bucketWords;
  let found = NOT_FOUND;
  for (let at = first; at < first + bucketWords; at += recordWords) {
    if (isIt(at)) return at;
    if (free !== NOT_FOUND && found === NOT_FOUND && words[at + free] === 0) found = at;
  }
  return found;
}
