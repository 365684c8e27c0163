/**
 * Members of pools: (pool, DIP) -> slot. Maglev tables and flow entries refer to slots. A slot remains after its member
 * has left the pool, so that its flows stay on their DIP. It is freed when the DIP ends, or when the table is full.
 *
 * Each slot has two generations, one for TCP and one for other protocols. Incrementing a generation makes those flows
 * stale.
 *
 *     member goes down    other protocols move at once; TCP flows stay, or are reset if the pool says so
 *     another one is up   other protocols move, if the member got them while all were down (fail open)
 *     host is silent      other protocols move, if the member drains or has left
 *     drain is over       all flows end
 *     DIP ends            all flows are stale: the Maglev table selects another DIP
 */
import type { MuxPoolItem } from "../../lib/dataplane/mux-items.js";
import { MEMBER_DOWN, MEMBER_ENDED, MEMBER_UP, type MemberState } from "../../lib/dataplane/mux-items.js";
import { RecordTable } from "../../lib/dataplane/record-table.js";
import { servingMembers } from "../../lib/dataplane/serving-members.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import type { DipLocators } from "./dip-locators.js";
import { KERNEL_LAYOUT } from "./offload/kernel-memory.js";
import type { KernelTables } from "./offload/kernel-tables.js";

const { member: MEMBER } = KERNEL_LAYOUT;
/** State of a member that has left its pool while flows may still refer to it. */
const GONE = 255;
/** Pool id of the slots for pinned flows, which keep their DIP whatever the rules say. Real pool ids begin with 1. */
const NO_POOL = 0;

export class MemberTable {
  readonly capacity: number;
  /** Slot in the DIP table, or `NOT_FOUND` while the DIP has no host. */
  readonly dipSlot: Readonly<Int32Array>;
  readonly state: Uint8Array;
  /** 1: segments of stale TCP flows are answered with a reset. */
  readonly resets: Uint8Array;
  readonly #dipSlots: Int32Array;
  /** `struct member` of each slot, which the kernel's program reads. */
  readonly #records: Int32Array;
  readonly #slots: RecordTable;
  readonly #ofDip = new Map<number, number[]>();
  #goneCount = 0;

  constructor(capacity: number, kernel: KernelTables | null = null) {
    this.capacity = capacity;
    this.#slots = new RecordTable(capacity);
    this.dipSlot = this.#dipSlots = new Int32Array(capacity);
    this.#records = kernel ? new Int32Array(kernel.memory.arrays.members) : new Int32Array(capacity * MEMBER.words);
    this.state = new Uint8Array(capacity);
    this.resets = new Uint8Array(capacity);
  }

  /** Number of members that are in their pools. */
  get size(): number {
    return this.#slots.size - this.#goneCount;
  }

  /** One more than the highest slot that has ever been used. */
  get end(): number {
    return this.#slots.end;
  }

  find(poolId: number, dipId: number): number {
    return this.#slots.find(poolId, dipId);
  }

  hasLeft(slot: number): boolean {
    return this.state[slot] === GONE;
  }

  poolId(slot: number): number {
    return this.#slots.keyWord(slot, 0);
  }

  dipId(slot: number): number {
    return this.#slots.keyWord(slot, 1);
  }

  /** Returns the current generation for flows of this protocol. */
  generation(slot: number, protocol: number): number {
    return this.#records[slot * MEMBER.words + MEMBER.generations + (protocol === PROTOCOL_TCP ? 0 : 1)]!;
  }

  /** True if a flow that got this member in this generation still goes to it. */
  isValid(slot: number, generation: number, protocol: number): boolean {
    return generation === this.generation(slot, protocol) && this.dipSlot[slot] !== NOT_FOUND;
  }

  /**
   * Stores the current members of a pool. The caller has checked that there is room, and has called `takePool` for all
   * pools of the change.
   */
  putPool(pool: MuxPoolItem, dips: DipLocators): void {
    for (const { dipId, state } of pool.members) this.#put(pool, dipId, state ?? MEMBER_UP, dips);
  }

  /**
   * Unbinds the UDP flows of members that are down and do not serve. Call it when the kernel has the pool's new Maglev
   * table: until then, it can bind further flows to these members.
   */
  moveDatagrams(pool: MuxPoolItem): void {
    const down = pool.members.filter(({ state }) => state === MEMBER_DOWN);
    const serving = new Set(down.length === 0 ? [] : servingMembers(pool));
    for (const member of down) if (!serving.has(member)) this.#raise(this.find(pool.poolId, member.dipId), false, true);
  }

  /** Marks the members of `pool` that are not in `after` as gone. `after` null: the pool is deleted. */
  takePool(pool: MuxPoolItem, after: MuxPoolItem | null): void {
    const staying = new Set(after?.members.map(({ dipId }) => dipId));
    for (const { dipId } of pool.members) if (!staying.has(dipId)) this.#leave(pool.poolId, dipId);
  }

  /**
   * Returns a slot for the DIP that belongs to no pool, or `NOT_FOUND` if the table is full. `dipSlot` is the DIP's
   * index in the DIP table.
   */
  pin(dipId: number, dipSlot: number): number {
    let slot = this.#slots.find(NO_POOL, dipId);
    if (slot !== NOT_FOUND) return slot;
    if (this.#slots.size === this.capacity) this.#freeGone();
    slot = this.#slots.upsert(NO_POOL, dipId);
    if (slot === NOT_FOUND) return slot;
    this.#rememberDip(dipId, slot);
    this.#setDip(slot, dipSlot);
    this.state[slot] = GONE;
    this.resets[slot] = 0;
    this.#goneCount++;
    return slot;
  }

  /** Makes the DIP's flows stale, except those of TCP, in each pool for which `takesFlows` is false. */
  releaseResting(dipId: number, takesFlows: (poolId: number, slot: number) => boolean): void {
    for (const slot of this.#ofDip.get(dipId) ?? [])
      if (!takesFlows(this.poolId(slot), slot)) this.#raise(slot, false, true);
  }

  /** Updates the members of a DIP that has a new slot or another locator. */
  dipPut(dipId: number, dipSlot: number): void {
    for (const slot of this.#ofDip.get(dipId) ?? []) this.#setDip(slot, dipSlot);
  }

  dipRemoved(dipId: number): void {
    for (const slot of [...(this.#ofDip.get(dipId) ?? [])]) {
      this.#raise(slot, true, true);
      this.#setDip(slot, NOT_FOUND);
      if (this.state[slot] === GONE) this.#free(slot);
    }
  }

  #put(pool: MuxPoolItem, dipId: number, state: MemberState, dips: DipLocators): void {
    let slot = this.#slots.find(pool.poolId, dipId);
    if (slot === NOT_FOUND) {
      if (this.#slots.size === this.capacity) this.#freeGone();
      slot = this.#slots.upsert(pool.poolId, dipId);
      this.#rememberDip(dipId, slot);
      this.#setDip(slot, dips.find(dipId));
      this.state[slot] = state;
      this.resets[slot] = 0;
      return;
    }
    const before = this.state[slot]!;
    if (before === GONE) this.#goneCount--;
    this.state[slot] = state;
    if (before === state) return;
    if (state === MEMBER_UP) this.resets[slot] = 0;
    if (state === MEMBER_DOWN) {
      const resets = pool.resetOnProbeDown === true;
      if (resets) this.resets[slot] = 1;
      this.#raise(slot, resets, true);
    } else if (state === MEMBER_ENDED) {
      this.resets[slot] = 1;
      this.#raise(slot, true, true);
    }
  }

  #setDip(slot: number, dipSlot: number): void {
    this.#dipSlots[slot] = this.#records[slot * MEMBER.words + MEMBER.dip] = dipSlot;
  }

  #rememberDip(dipId: number, slot: number): void {
    this.#ofDip.getOrInsert(dipId, []).push(slot);
  }

  #leave(poolId: number, dipId: number): void {
    const slot = this.#slots.find(poolId, dipId);
    if (slot === NOT_FOUND || this.state[slot] === GONE) return;
    this.state[slot] = GONE;
    this.#goneCount++;
    if (this.dipSlot[slot] === NOT_FOUND) this.#free(slot);
  }

  /** Frees all slots whose members have left their pools. Their flows use the Maglev table again. */
  #freeGone(): void {
    for (let slot = 0; slot < this.capacity; slot++)
      if (this.#slots.isUsed(slot) && this.state[slot] === GONE) this.#free(slot);
  }

  #free(slot: number): void {
    this.#raise(slot, true, true);
    const dipId = this.dipId(slot);
    const others = (this.#ofDip.get(dipId) ?? []).filter((other) => other !== slot);
    if (others.length === 0) this.#ofDip.delete(dipId);
    else this.#ofDip.set(dipId, others);
    this.#slots.remove(slot);
    this.#goneCount--;
    this.state[slot] = MEMBER_UP;
    this.resets[slot] = 0;
  }

  #raise(slot: number, tcp: boolean, others: boolean): void {
    if (tcp) this.#records[slot * MEMBER.words + MEMBER.generations]!++;
    if (others) this.#records[slot * MEMBER.words + MEMBER.generations + 1]!++;
  }
}
