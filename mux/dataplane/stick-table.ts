/**
 * The stick table of a MUX: the member of each sticky client (`lib/dataplane/sticky-clients.ts`). A client's hash
 * selects two buckets, and its entry lies in one of them. The kernel's program only reads them (`mux-sticky.h`), so
 * clients stay at their members while this process is late.
 */
import { groupBy } from "../../lib/core/group-by.js";
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import {
  accountOf,
  type ClientList,
  ClientQuotas,
  isUdpAccount,
  lifetimeMsOf,
  poolOfAccount,
  type StickyClient,
} from "../../lib/dataplane/sticky-clients.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { tagOf } from "../../lib/packet/backend-tag.js";
import type { MemberLoads } from "./dispatch/member-loads.js";
import { MEMBER_BITS } from "./flow-record.js";
import type { KernelMemory } from "./offload/kernel-memory.js";
import type { MemberTable } from "./members.js";
import type { Pool } from "./pool-table.js";

const BUCKETS = MUX_BPF.maps.sticky_buckets.entries;
const IN_BUCKET = MUX_BPF.lengths.sticky_bucket.clients;
const ENTRIES = BUCKETS * IN_BUCKET;
/** Maximum number of clients. With three quarters of the entries in use, hardly any client finds both buckets full. */
export const STICKY_CLIENTS_MAX = 400_000;
/** Time in ms in which all entries are examined once. */
const SWEEP_MS = 2_000;
/** Time in ms for which `isFull` stays true after a client was refused. */
const FULL_MS = 120_000;
/** Maximum time in ms for which a MUX that has joined waits for the hosts to report their sticky clients. */
const FILL_MS = 3_000;

interface StickyPool {
  readonly lifetimeMs: number;
  /** Slots of the members that take new flows. */
  readonly serving: Int32Array;
  readonly carried: Pool["carried"];
  /** For each carrier DIP that gets no new flows: the serving carrier DIPs of the same agentless member. */
  readonly heirs: ReadonlyMap<number, readonly number[]>;
}

/** Packs the member with 9 bits of its DIP's tag, which reveal a reused slot. As `sticky_word` in `mux-sticky.h`. */
const wordOf = (member: number, dipId: number): number => (1 << 31) | ((tagOf(dipId) & 0x1ff) << 22) | member;

/** Returns the first entry of one of the hash's two buckets. */
const bucketOf = (hash: number, choice: number): number => ((hash >>> (16 * choice)) & (BUCKETS - 1)) * IN_BUCKET;

/** Maps each of `carriers` that gets no new flows to the carriers of the same agentless member that do. */
function heirsAmong(carriers: Pool["carried"], { members, carried }: Pool): StickyPool["heirs"] {
  const serving = groupBy(carriers.size === 0 ? [] : [...members], (slot) => carried.get(slot));
  return new Map(
    [...carriers].flatMap(([slot, member]) => {
      const others = serving.get(member);
      return others === undefined || others.includes(slot) ? [] : [[slot, others] as const];
    }),
  );
}

export class StickTable {
  /** Number of reported clients that have found no room, since the start. */
  refused = 0;
  readonly #members: MemberTable;
  readonly #loads: MemberLoads;
  readonly #memory: KernelMemory | undefined;
  /** Two words per entry: the client's hash, and `wordOf` or 0. All three arrays are empty until a pool needs them. */
  #words = new Int32Array(0);
  #usedAt = new Int32Array(0);
  #accounts = new Uint32Array(0);
  readonly #quotas = new ClientQuotas(STICKY_CLIENTS_MAX);
  readonly #pools = new Map<number, StickyPool>();
  /** Members whose hosts have reported all their clients, and the deadline for the others. Null: the wait is over. */
  #filling: { readonly members: Set<number>; untilMs?: number } | null = { members: new Set() };
  #joinedIndex = 0;
  #sweep = { next: 0, atMs: 0 };
  #refusedAt: number | null = null;

  constructor(members: MemberTable, loads: MemberLoads, memory: KernelMemory | undefined) {
    this.#members = members;
    this.#loads = loads;
    this.#memory = memory;
  }

  get size(): number {
    return this.#quotas.size;
  }

  get isUsed(): boolean {
    return this.#pools.size > 0 || this.size > 0;
  }

  /** True if a client has found no room lately. */
  get isFull(): boolean {
    return this.#refusedAt !== null;
  }

  /** True once all hosts have reported their clients, or `FILL_MS` after the first call with this `joinedIndex`. */
  isFilled(nowMs: number, joinedIndex = 0): boolean {
    if (joinedIndex !== this.#joinedIndex) this.#filling ??= { members: new Set() };
    this.#joinedIndex = joinedIndex;
    if (this.#filling === null) return true;
    const { members } = this.#filling;
    const isComplete = [...this.#pools.values()].every(({ serving }) => serving.every((one) => members.has(one)));
    if (isComplete || nowMs >= (this.#filling.untilMs ??= nowMs + FILL_MS)) this.#filling = null;
    return this.#filling === null;
  }

  /** Removes a pool. Its clients stay in the table until the next sweep. */
  removePool(poolId: number): void {
    this.#pools.delete(poolId);
  }

  putPool(pool: Pool): void {
    const { poolId, members: serving, carried, item } = pool;
    if (item?.affinitySeconds === undefined) {
      this.removePool(poolId);
      return;
    }
    this.#passOn(poolId, heirsAmong(this.#pools.get(poolId)?.carried ?? carried, pool));
    const heirs = heirsAmong(carried, pool);
    this.#pools.set(poolId, { lifetimeMs: lifetimeMsOf(item.affinitySeconds), serving, carried, heirs });
    if (this.#words.length > 0) return;
    this.#words = this.#memory ? new Int32Array(this.#memory.arrays.sticky_buckets) : new Int32Array(2 * ENTRIES);
    this.#usedAt = new Int32Array(ENTRIES);
    this.#accounts = new Uint32Array(ENTRIES);
  }

  /** Returns the client's member if that takes new flows of the pool, and else `NOT_FOUND`. */
  memberOf(poolId: number, hash: number): number {
    const entry = this.#find(poolId, hash);
    const member = entry === NOT_FOUND ? NOT_FOUND : this.#memberAt(entry);
    return member !== NOT_FOUND && this.#loads.takesFlows(member, poolId) ? member : NOT_FOUND;
  }

  /** Stores the clients that a host reports for its member. */
  put({ poolId, dipId, clients }: ClientList, now: number): void {
    const member = this.#members.find(poolId, dipId);
    const pool = this.#pools.get(poolId);
    if (member === NOT_FOUND || pool === undefined) return;
    if (clients.length === 0) this.#filling?.members.add(member);
    const among = pool.heirs.get(member) ?? [member];
    const isServing = pool.heirs.has(member) || this.#loads.takesFlows(member, poolId);
    for (const { hash, ageMs, isUdp } of clients) {
      if (ageMs >= pool.lifetimeMs) continue;
      const known = this.#find(poolId, hash);
      if (known !== NOT_FOUND && (!isServing || ((now - this.#usedAt[known]!) | 0) < ageMs)) continue; // (A1)
      const entry = known === NOT_FOUND ? this.#add(hash, accountOf(poolId, isUdp), now) : known;
      if (entry === NOT_FOUND) continue;
      this.#usedAt[entry] = now - ageMs;
      this.#assign(entry, among);
    }
  }

  /** Returns the clients of these members. Examines all entries, which takes some ms. */
  clientsOf(wanted: ReadonlySet<number>, now: number): readonly ClientList[] {
    const members = this.#members;
    const lists = new Map([...wanted].map((member) => [member, [] as StickyClient[]]));
    for (let entry = 0; entry < this.#usedAt.length; entry++) {
      if (this.#words[2 * entry + 1] === 0) continue;
      const [hash, ageMs] = [this.#words[2 * entry]!, (now - this.#usedAt[entry]!) | 0];
      lists.get(this.#memberAt(entry))?.push({ hash, ageMs, isUdp: isUdpAccount(this.#accounts[entry]!) });
    }
    return [...lists].map(([one, clients]) => ({ poolId: members.poolId(one), dipId: members.dipId(one), clients }));
  }

  /** Removes expired clients. Call it with every tick. */
  tick(now: number): void {
    const { next, atMs } = this.#sweep;
    const count = this.size === 0 ? 0 : Math.ceil(ENTRIES * Math.min(1, ((now - atMs) >>> 0) / SWEEP_MS));
    this.#sweep = { next: (next + count) % ENTRIES, atMs: now };
    for (let at = next; at < next + count; at++) {
      const entry = at % ENTRIES;
      if (this.#words[2 * entry + 1] === 0) continue;
      const account = this.#accounts[entry]!;
      if (((now - this.#usedAt[entry]!) | 0) < (this.#pools.get(poolOfAccount(account))?.lifetimeMs ?? 0)) continue;
      this.#words[2 * entry + 1] = 0;
      this.#quotas.release(account);
    }
    if (this.#refusedAt !== null && (now - this.#refusedAt) >>> 0 >= FULL_MS) this.#refusedAt = null;
  }

  /** Moves the clients of a carrier that no longer serves to other carriers of the same agentless member. */
  #passOn(poolId: number, heirs: StickyPool["heirs"]): void {
    for (let entry = 0; heirs.size > 0 && entry < this.#accounts.length; entry++) {
      const word = this.#words[2 * entry + 1]!;
      const others = word !== 0 && poolOfAccount(this.#accounts[entry]!) === poolId && heirs.get(word & MEMBER_BITS);
      if (others) this.#assign(entry, others);
    }
  }

  /** Assigns the entry to one of `among` by the client's hash, so that all MUXes choose the same member. */
  #assign(entry: number, among: readonly number[]): void {
    const member = among[(this.#words[2 * entry]! >>> 0) % among.length]!; // there is at least one
    this.#words[2 * entry + 1] = wordOf(member, this.#members.dipId(member));
  }

  #find(poolId: number, hash: number): number {
    for (let choice = 0; choice < 2; choice++)
      for (let entry = bucketOf(hash, choice), end = entry + IN_BUCKET; entry < end; entry++) {
        const isOfClient = this.#words[2 * entry] === (hash | 0) && this.#words[2 * entry + 1] !== 0;
        if (isOfClient && poolOfAccount(this.#accounts[entry]!) === poolId) return entry;
      }
    return NOT_FOUND;
  }

  /** Returns the member of an entry in use. `NOT_FOUND`: the member's slot has been reused for another one. */
  #memberAt(entry: number): number {
    const word = this.#words[2 * entry + 1]!;
    const member = word & MEMBER_BITS;
    const isOfPool = this.#members.poolId(member) === poolOfAccount(this.#accounts[entry]!);
    return isOfPool && word === wordOf(member, this.#members.dipId(member)) ? member : NOT_FOUND;
  }

  /** Allocates an entry in the emptier bucket. The eBPF program ignores the entry until `#assign` sets its member. */
  #add(hash: number, account: number, now: number): number {
    const [first, second] = [this.#freeIn(bucketOf(hash, 0)), this.#freeIn(bucketOf(hash, 1))];
    const [entry] = second.length > first.length ? second : first;
    if (entry === undefined || !this.#quotas.take(account)) {
      this.refused++;
      if (entry !== undefined) this.#refusedAt = now;
      return NOT_FOUND;
    }
    this.#words[2 * entry] = hash;
    this.#accounts[entry] = account;
    return entry;
  }

  #freeIn(bucket: number): readonly number[] {
    const free = [];
    for (let entry = bucket; entry < bucket + IN_BUCKET; entry++)
      if (this.#words[2 * entry + 1] === 0) free.push(entry);
    return free;
  }
}
