/**
 * Pools, which select the member for a new flow. A pool's Maglev table is built between packets when the pool changes,
 * and all rules of the pool share it. A `Pool` object stays the same while anything refers to it, so rules need no
 * look-up per packet.
 */
import type { PoolId } from "../../lib/core/brands.js";
import { buildMaglevTable, maglevSize } from "../../lib/dataplane/maglev.js";
import {
  MEMBER_DOWN,
  MEMBER_UP,
  memberIdOf,
  type MuxPoolItem,
  type MuxPoolMember,
} from "../../lib/dataplane/mux-items.js";
import { servingMembers } from "../../lib/dataplane/serving-members.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { MemberTable } from "./members.js";

const NO_SLOTS = new Uint16Array(0);
const NO_MEMBERS = new Int32Array(0);
const NO_CARRIERS: ReadonlyMap<number, number> = new Map();

export class Pool {
  readonly poolId: PoolId;
  /** Number of rules that refer to the pool. */
  uses = 0;
  /** Number of rule bits assigned to the pool's rules so far (`RuleTable.ruleBits`). */
  ruleBitsGiven = 0;
  /** Null: a rule refers to the pool, but the pool does not exist. */
  item: MuxPoolItem | null = null;
  /** Maglev table: an index into `members` for each slot. */
  slots: Uint16Array = NO_SLOTS;
  /** Slots of the members in the member table. */
  members: Int32Array = NO_MEMBERS;
  /** While no member gets new flows: slots of the members that may still have open ones. Otherwise empty. */
  resting: Int32Array = NO_MEMBERS;
  /** Maps the slot of each carrier DIP to the id of the agentless member that it carries. */
  carried: ReadonlyMap<number, number> = NO_CARRIERS;

  constructor(poolId: PoolId) {
    this.poolId = poolId;
  }

  /** Returns the member slot for a new flow, or `NOT_FOUND` if no member takes new flows. */
  select(hash: number): number {
    const size = this.slots.length;
    // both indexes are in range by construction
    return size === 0 ? NOT_FOUND : this.members[this.slots[(hash >>> 0) % size]!]!;
  }

  /** True if the two slots are the same, or carriers of one member. */
  isSameMember(a: number, b: number): boolean {
    return a === b || (this.carried.has(a) && this.carried.get(a) === this.carried.get(b));
  }

  /** True if the member in this slot gets new flows. */
  takesFlows(member: number): boolean {
    return this.members.includes(member);
  }

  /**
   * Returns a member slot for a segment in mid-stream while no member gets new flows. That member's host finds the
   * flow's owner by second chance. `NOT_FOUND`: no member can have the flow.
   */
  selectResting(hash: number): number {
    const count = this.resting.length;
    return count === 0 ? NOT_FOUND : this.resting[(hash >>> 0) % count]!; // below count
  }
}

/** True if the member may have open flows. In a pool with one active member, only that member can. */
const mayHaveFlows = ({ active, resetOnProbeDown }: MuxPoolItem, member: MuxPoolMember): boolean =>
  active === undefined ||
  (memberIdOf(member) === active.dipId && !member.silent && !(member.state === MEMBER_DOWN && resetOnProbeDown));

export class PoolTable {
  readonly #pools = new Map<number, Pool>();
  #count = 0;

  /** Number of pools that exist. */
  get size(): number {
    return this.#count;
  }

  /** True if the pool exists, and the member in this slot gets its new flows. */
  takesFlows(poolId: number, member: number): boolean {
    return this.#pools.get(poolId)?.takesFlows(member) === true;
  }

  /** True if a member that gets the pool's new flows is up. False while the pool fails open. */
  isUp(poolId: number, members: MemberTable): boolean {
    return this.#pools.get(poolId)?.members.some((member) => members.state[member] === MEMBER_UP) === true;
  }

  /** Stores a pool, and returns it. The member table must have its members already. */
  put(item: MuxPoolItem, members: MemberTable): Pool {
    const pool = this.#ref(item.poolId);
    if (pool.item === null) this.#count++;
    const table = buildMaglevTable(maglevSize(item.maxMembers), servingMembers(item));
    pool.item = item;
    pool.slots = table.slots;
    pool.members = Int32Array.from(table.dipIds, (dipId) => members.find(item.poolId, dipId));
    const carriers = item.members.filter(({ memberId }) => memberId !== undefined);
    pool.carried =
      carriers.length === 0
        ? NO_CARRIERS
        : new Map(carriers.map((row) => [members.find(item.poolId, row.dipId), memberIdOf(row)]));
    pool.resting =
      table.slots.length === 0
        ? Int32Array.from(
            item.members.filter((member) => mayHaveFlows(item, member)),
            ({ dipId }) => members.find(item.poolId, dipId),
          )
        : NO_MEMBERS;
    return pool;
  }

  /** Removes a pool. Rules that refer to it keep the object, which then has no members. */
  remove(poolId: PoolId): void {
    const pool = this.#pools.get(poolId);
    if (pool === undefined || pool.item === null) return;
    pool.item = null;
    pool.slots = NO_SLOTS;
    pool.members = NO_MEMBERS;
    pool.resting = NO_MEMBERS;
    this.#count--;
    this.#forgetUnused(pool);
  }

  /** Returns the pool's object for a rule that refers to it. */
  use(poolId: PoolId): Pool {
    const pool = this.#ref(poolId);
    pool.uses++;
    return pool;
  }

  /** Ends a rule's reference to the pool. */
  release(pool: Pool): void {
    pool.uses--;
    this.#forgetUnused(pool);
  }

  #forgetUnused(pool: Pool): void {
    if (pool.item === null && pool.uses === 0) this.#pools.delete(pool.poolId);
  }

  /** Returns the pool's object, and creates it if necessary. */
  #ref(poolId: PoolId): Pool {
    return this.#pools.getOrInsertComputed(poolId, () => new Pool(poolId));
  }
}
