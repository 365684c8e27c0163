/**
 * Chooses the member for a new connection among its candidates, by rank and connection count. The eBPF program reads
 * and updates the same counters in shared memory (`mux/kernel/bpf/mux-dispatch.h`).
 *
 *     best rank: ready, then warming up, then avoided -> fewest connections for its weight -> first candidate
 *
 * A MUX sees the clients' handshakes and ends at once (`syn-cache.ts`). It misses the resets of backends and the
 * connections of other MUXes, and cannot detect a forged ACK. Hosts report the true counts five times a second.
 *
 * (B1) Handshakes count until the next tick, so that a burst spreads over the members. While many are never completed,
 *      as in a flood, they do not count.
 * (B2) A rank only orders the candidates. If all are avoided, one of them still gets the connection.
 */
import { groupBy } from "../../../lib/core/group-by.js";
import { CANDIDATES_MAX, listCandidates } from "../../../lib/dataplane/candidates.js";
import { mixWords } from "../../../lib/dataplane/flow-hash.js";
import { MEMBER_UP, memberIdOf, type MuxPoolMember } from "../../../lib/dataplane/mux-items.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { tagOf } from "../../../lib/packet/backend-tag.js";
import { KERNEL_LAYOUT, type KernelMemory } from "../offload/kernel-memory.js";
import type { MemberTable } from "../members.js";
import type { Pool } from "../pool-table.js";
import { FULL_SHARE, SlowStart } from "./slow-start.js";

const { load: LOAD } = KERNEL_LAYOUT;
// Ranks of a candidate.
const READY = 0;
const WARMING = 1;
const AVOIDED = 2;

/**
 * Fraction of a difference of up to `NOISE_MAX` connections that one report of a host corrects for a busy member. The
 * reported count is noisy: it is some ms old, and includes short connections of other MUXes.
 */
const CORRECTION_GAIN = 1 / 8;
const NOISE_MAX = 4;
/** A pool is flooded if, in this time in ms, more than 20 handshakes and a fifth of all were not completed (B1). */
const FLOOD_WINDOW_MS = 500;
const isFlood = (begun: number, opened: number): boolean => begun - opened > Math.max(20, begun / 5);

interface DispatchedPool {
  /** Weights of the members that get new flows, by slot. The carrier DIPs of one member share its weight equally. */
  readonly weights: ReadonlyMap<number, { readonly memberId: number; readonly weight: number }>;
  readonly counts: boolean;
}

export class MemberLoads {
  readonly #words: Int32Array;
  /** Per member: the fraction of a connection that is still to be corrected, and `begun` at the last report. */
  readonly #errors: Float32Array;
  readonly #begunBefore: Int32Array;
  readonly #pools = new Map<number, DispatchedPool>();
  /** Sums of `begun` and `opened` at the start of the flood window, for each pool with least connections. */
  readonly #handshakes = new Map<number, { begun: number; opened: number } | null>();
  readonly #slowStart = new SlowStart();
  readonly #candidates = new Int32Array(CANDIDATES_MAX);
  #windowBegin = 0;

  constructor(capacity: number, memory: KernelMemory | undefined) {
    this.#words = memory ? new Int32Array(memory.arrays.loads) : new Int32Array(capacity * LOAD.words);
    this.#errors = new Float32Array(capacity);
    this.#begunBefore = new Int32Array(capacity);
  }

  /** True if some pool uses least connections. */
  get counts(): boolean {
    return this.#handshakes.size > 0;
  }

  /** Returns the number of load records in use: one more than the highest slot in `#pools`, at most `membersEnd`. */
  end(membersEnd: number): number {
    let end = this.#pools.size === 0 ? 0 : membersEnd;
    while (end > 0 && this.#get(end - 1, LOAD.pool_id) === 0) end--;
    return end;
  }

  // ---- choosing a member ----

  /** Returns the member for a new connection, or `NOT_FOUND`. `counts`: use least connections. */
  choose(pool: Pool, hash: number, ruleBit: number, counts: boolean): number {
    const owner = pool.select(hash);
    if (owner === NOT_FOUND || (!counts && this.#rank(owner, hash, ruleBit) === READY)) return owner;
    const list = this.#candidates;
    return this.best(list, listCandidates(pool.slots, pool.members, hash, list), hash, ruleBit, counts);
  }

  /** Returns the best of the first `count` members, or `NOT_FOUND`. */
  best(members: ArrayLike<number>, count: number, hash: number, ruleBit: number, counts: boolean): number {
    let best = NOT_FOUND;
    let bestRank = AVOIDED + 1;
    for (let at = 0; at < count; at++) {
      const member = members[at]!; // at < count
      const rank = this.#rank(member, hash, ruleBit);
      if (rank > bestRank || (rank === bestRank && !(counts && this.#hasLess(member, best)))) continue;
      best = member;
      bestRank = rank;
    }
    return best;
  }

  isReady(member: number, hash: number, ruleBit: number): boolean {
    return this.#rank(member, hash, ruleBit) === READY;
  }

  /** True if the member gets the pool's new flows. Valid only for pools that dispatch or have sticky clients. */
  takesFlows(member: number, poolId: number): boolean {
    return this.#get(member, LOAD.pool_id) === poolId;
  }

  isAvoided(member: number, ruleBit: number): boolean {
    return (this.#get(member, LOAD.avoided) & maskOf(ruleBit)) !== 0;
  }

  #rank(member: number, hash: number, ruleBit: number): number {
    if (this.isAvoided(member, ruleBit)) return AVOIDED;
    const lot = mixWords(hash, this.#get(member, LOAD.tag), 0, 0) & (FULL_SHARE - 1);
    return lot < this.#get(member, LOAD.share) ? READY : WARMING;
  }

  #hasLess(a: number, b: number): boolean {
    return this.#connections(a) * this.#get(b, LOAD.weight) < this.#connections(b) * this.#get(a, LOAD.weight);
  }

  #connections(member: number): number {
    return this.#get(member, LOAD.open) + (this.#get(member, LOAD.is_flooded) ? 0 : this.#get(member, LOAD.half_open));
  }

  // ---- connections ----

  begun(member: number): void {
    this.#add(member, LOAD.begun, 1);
    this.#add(member, LOAD.half_open, 1);
  }

  /** Uncounts a half-open connection that has completed, or has moved to another member. */
  abandoned(member: number): void {
    if (this.#get(member, LOAD.half_open) > 0) this.#add(member, LOAD.half_open, -1);
  }

  opened(member: number): void {
    this.abandoned(member);
    this.#add(member, LOAD.opened, 1);
    this.#add(member, LOAD.open, 1);
  }

  closed(member: number): void {
    if (this.#get(member, LOAD.open) > 0) this.#add(member, LOAD.open, -1);
  }

  /** Corrects the member's count of open connections towards the number that its host reports. */
  correct(member: number, reported: number): void {
    const [open, begun] = [this.#get(member, LOAD.open), this.#get(member, LOAD.begun)];
    // An idle member is corrected at once: a count that is too high by one would keep all new connections from it.
    const mayBeNoise = reported > 0 && begun !== this.#begunBefore[member] && Math.abs(reported - open) <= NOISE_MAX;
    const error = mayBeNoise ? this.#errors[member]! + (reported - open) * CORRECTION_GAIN : reported - open;
    this.#set(member, LOAD.open, Math.max(0, open + Math.trunc(error)));
    this.#errors[member] = error % 1;
    this.#begunBefore[member] = begun;
  }

  setAvoided(member: number, ruleBit: number, isAvoided: boolean): void {
    const others = this.#get(member, LOAD.avoided) & ~maskOf(ruleBit);
    this.#set(member, LOAD.avoided, isAvoided ? others | maskOf(ruleBit) : others);
  }

  // ---- pools ----

  /**
   * Updates weights and slow start of a new or changed pool. `moveClients` runs while both former and new members
   * accept flows, because the kernel ignores a stick table entry whose member accepts none.
   */
  putPool(pool: Pool, members: MemberTable, moveClients: () => void): void {
    const { poolId } = pool;
    const former = [...this.#membersOf(poolId)];
    this.#put(pool, members);
    moveClients();
    const serving = this.#pools.get(poolId)?.weights;
    for (const member of former) if (serving?.has(member) !== true) this.#release(member, poolId);
  }

  #put({ poolId, item, members: serving }: Pool, members: MemberTable): void {
    const before = this.#pools.get(poolId);
    this.#pools.delete(poolId);
    this.#handshakes.delete(poolId);
    if (item === null || (item.dispatch ?? item.affinitySeconds) === undefined) {
      this.#slowStart.remove(poolId);
      return;
    }
    const rows = new Map<number, MuxPoolMember>(item.members.map((row) => [row.dipId, row]));
    const rowOf = (member: number): MuxPoolMember => rows.get(members.dipId(member))!; // a member of the item
    const up = [...serving].filter((member) => members.state[member] === MEMBER_UP);
    this.#slowStart.put(poolId, item.dispatch?.slowStartSeconds ?? 0, up.map(rowOf).map(memberIdOf));
    const carriers = groupBy([...serving], (member) => rowOf(member).memberId);
    const weights = new Map<number, { memberId: number; weight: number }>();
    for (const member of serving) {
      const { dipId, memberId, weight } = rowOf(member);
      weights.set(member, {
        memberId: memberId ?? dipId,
        weight: weight / (memberId ? carriers.get(memberId)!.length : 1),
      });
      if (before?.counts !== true || this.#get(member, LOAD.tag) !== tagOf(dipId)) this.#set(member, LOAD.open, 0);
      this.#set(member, LOAD.tag, tagOf(dipId));
      this.#set(member, LOAD.pool_id, poolId);
    }
    const counts = item.dispatch?.leastConnections === true;
    this.#pools.set(poolId, { weights, counts });
    if (counts) this.#handshakes.set(poolId, null);
    this.#setShares(poolId);
  }

  removePool(poolId: number): void {
    for (const member of this.#membersOf(poolId)) this.#release(member, poolId);
    this.#pools.delete(poolId);
    this.#handshakes.delete(poolId);
    this.#slowStart.remove(poolId);
  }

  tick(now: number): void {
    for (const poolId of this.#slowStart.tick(now)) this.#setShares(poolId);
    const endsWindow = (now - this.#windowBegin) >>> 0 >= FLOOD_WINDOW_MS;
    if (endsWindow) this.#windowBegin = now;
    for (const poolId of this.#handshakes.keys()) {
      for (const member of this.#membersOf(poolId)) this.#set(member, LOAD.half_open, 0); // (B1)
      if (endsWindow) this.#lookForFlood(poolId);
    }
  }

  #lookForFlood(poolId: number): void {
    const sums = { begun: 0, opened: 0 };
    for (const member of this.#membersOf(poolId)) {
      sums.begun += this.#get(member, LOAD.begun);
      sums.opened += this.#get(member, LOAD.opened);
    }
    const before = this.#handshakes.get(poolId) ?? sums;
    const isFlooded = isFlood((sums.begun - before.begun) | 0, (sums.opened - before.opened) | 0);
    for (const member of this.#membersOf(poolId)) this.#set(member, LOAD.is_flooded, Number(isFlooded));
    this.#handshakes.set(poolId, sums);
  }

  #setShares(poolId: number): void {
    const shareOf = this.#slowStart.sharesIn(poolId);
    for (const [member, { memberId, weight }] of this.#pools.get(poolId)?.weights ?? []) {
      this.#set(member, LOAD.share, shareOf(memberId));
      this.#set(member, LOAD.weight, Math.ceil(weight * shareOf(memberId)));
    }
  }

  #release(member: number, poolId: number): void {
    if (this.#get(member, LOAD.pool_id) === poolId) this.#set(member, LOAD.pool_id, 0);
  }

  #membersOf(poolId: number): Iterable<number> {
    return this.#pools.get(poolId)?.weights.keys() ?? [];
  }

  #get(member: number, field: number): number {
    return this.#words[member * LOAD.words + field]!; // a slot of the member table
  }

  #set(member: number, field: number, value: number): void {
    this.#words[member * LOAD.words + field] = value;
  }

  #add(member: number, field: number, value: number): void {
    this.#words[member * LOAD.words + field]! += value;
  }
}

const maskOf = (ruleBit: number): number => 1 << (ruleBit - 1);
