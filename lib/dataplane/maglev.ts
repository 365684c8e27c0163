/**
 * Weighted Maglev table (Eisenbud et al., NSDI 2016, §3.4), which assigns each hash to a member of a pool. Each member
 * has a permutation of the table's slots, computed from its id. The members take turns: each takes the first free slot
 * of its permutation, until the table is full. A change of one member moves little more than that member's share.
 *
 *     slot   0 1 2 3 4 5 6        hash % 7 = 4  ->  member 12
 *     owner  7 12 7 9 12 9 7
 *
 * Invariants
 * (M1) The table depends only on the size and the *set* of (dipId, weight), because members take turns in the order of
 * dipId. Every MUX therefore has the same table.
 * (M2) Every member of weight above 0 has a slot: all take a turn in the first round, and after that by weight.
 * (M3) The size depends on the pool's capacity, which the Managers raise in few steps, and not on the current number of
 * members. Nearly all slots move when the size changes.
 * (M4) An agentless member takes its slots as one member, and each goes to one of its carrier DIPs by rendezvous hash.
 * The loss of a carrier therefore moves only its own slots, and none to another backend.
 */
import { assert } from "../core/assert.js";
import { groupBy } from "../core/group-by.js";
import { mixWords } from "./flow-hash.js";
import { memberIdOf, type MuxPoolMember } from "./mux-items.js";

/** Primes, so that every skip from 1 to size - 1 gives a permutation. Each is two or four times the previous one. */
const SIZE_LADDER = [127, 251, 509, 1_021, 2_039, 4_093, 8_191, 16_381, 32_749, 65_537, 262_147] as const;

/** 100 slots per member keep the shares within about 1 % of each other, as in Maglev (§5.3). */
const SLOTS_PER_MEMBER = 100;

/** Maximum number of slots. The shares of 5,000 members differ by 2 %, and those of 10,000 by 4 %. */
export const MAGLEV_SIZE_MAX = 262_147;

/** Returns the number of slots for a pool of up to `maxMembers` members. */
export function maglevSize(maxMembers: number): number {
  return SIZE_LADDER.find((size) => size >= maxMembers * SLOTS_PER_MEMBER) ?? MAGLEV_SIZE_MAX;
}

/** Number of members that have 100 slots each in the table for `maxMembers`. */
export const maglevCapacity = (maxMembers: number): number => Math.floor(maglevSize(maxMembers) / SLOTS_PER_MEMBER);

export interface MaglevTable {
  /** Owner of each slot, as an index into `dipIds`. Empty if no member takes flows. */
  readonly slots: Uint16Array;
  /** Ids of the members with weight above 0, ascending. */
  readonly dipIds: Uint32Array;
}

const EMPTY: MaglevTable = { slots: new Uint16Array(0), dipIds: new Uint32Array(0) };

const OFFSET_SEED = 0x6d61676c; // arbitrary, but fixed: all MUXes and agents must use the same constants
const SKIP_SEED = 0x65762d31;
const CARRIER_SEED = 0x63617272;

/** Returns a carrier DIP's rendezvous hash for a slot, below 2^30. The member's carrier with the lowest gets it. */
export const carrierLot = (dipId: number, slot: number): number => mixWords(dipId, CARRIER_SEED, slot, 0) >>> 2;

/** The permutation of a member has the slot (offset + n * skip) % size at position n. */
export const maglevOffset = (dipId: number, size: number): number => (mixWords(dipId, OFFSET_SEED, 0, 0) >>> 0) % size;
export const maglevSkip = (dipId: number, size: number): number =>
  ((mixWords(dipId, SKIP_SEED, 0, 0) >>> 0) % (size - 1)) + 1;

/**
 * Builds the table, in about 50 ns per slot. Do not call it per packet. `size` must allow for all members with
 * weight above 0.
 */
export function buildMaglevTable(size: number, members: readonly MuxPoolMember[]): MaglevTable {
  const active = members.filter((member) => member.weight > 0).sort((a, b) => a.dipId - b.dipId); // (M1)
  const count = active.length;
  if (count === 0) return EMPTY;
  if (active.some(({ memberId }) => memberId !== undefined)) return withCarriers(size, active);
  assert(count <= size && count <= 65_535, "a Maglev table has at least one slot per member");
  const next = Int32Array.from(active, ({ dipId }) => maglevOffset(dipId, size)); // next slot that each member tries
  const backs = Int32Array.from(active, ({ dipId }) => size - maglevSkip(dipId, size));
  const turns = turnsOf(active, size);
  const FREE = 0xffff;
  const slots = new Uint16Array(size).fill(FREE);
  for (let turn = 0; turn < size; turn++) {
    const i = turns[turn]!; // all indexes are in range by construction
    const back = backs[i]!;
    let slot = next[i]!;
    // A step of the permutation, without a division or a branch: the sign bit says whether it has wrapped around.
    while (slots[slot] !== FREE) slot += (((slot - back) >> 31) & size) - back;
    slots[slot] = i;
    next[i] = slot;
  }
  return { slots, dipIds: Uint32Array.from(active, (member) => member.dipId) };
}

/** Builds the table of a pool with agentless members (M4). `active` is sorted by id. */
function withCarriers(size: number, active: readonly MuxPoolMember[]): MaglevTable {
  const dipIds = Uint32Array.from(active, ({ dipId }) => dipId);
  const byMember = groupBy([...active.keys()], (at) => memberIdOf(active[at]!)); // all indexes are in range
  const members = Array.from(byMember, ([dipId, [first]]) => ({ dipId, weight: active[first]!.weight }));
  const { slots, dipIds: memberIds } = buildMaglevTable(size, members);
  const carriers = Array.from(memberIds, (dipId) => byMember.get(dipId as MuxPoolMember["dipId"])!);
  for (let slot = 0; slot < size; slot++) {
    let lowest = Infinity;
    for (const at of carriers[slots[slot]!]!) {
      const lot = carrierLot(dipIds[at]!, slot);
      if (lot >= lowest) continue;
      lowest = lot;
      slots[slot] = at;
    }
  }
  return { slots, dipIds };
}

/**
 * Returns at least `count` member indexes, in the order in which the members take slots. Each has a turn in the first
 * round (M2). In later rounds a member earns its weight, and a turn costs the largest weight. A counting sort orders
 * the turns by round, because with one heavy member among thousands of light ones most rounds have a single turn.
 */
function turnsOf(members: readonly MuxPoolMember[], count: number): Uint16Array {
  const weightMax = members.reduce((most, { weight }) => Math.max(most, weight), 0);
  const lastRound = Math.ceil((count * weightMax) / members.reduce((sum, { weight }) => sum + weight, 0));
  const starts = new Uint32Array(lastRound + 2);
  for (const { weight } of members)
    for (let cost = 0; cost <= lastRound * weight; cost += weightMax) starts[Math.ceil(cost / weight) + 1]!++;
  for (let round = 1; round < starts.length; round++) starts[round]! += starts[round - 1]!;
  const turns = new Uint16Array(starts[lastRound + 1]!);
  members.forEach(({ weight }, i) => {
    for (let cost = 0; cost <= lastRound * weight; cost += weightMax) turns[starts[Math.ceil(cost / weight)]!++] = i;
  });
  return turns;
}

/** Returns the member that owns `hash` (32 bits, signed or not), or 0 if the table is empty. */
export function maglevMember(table: MaglevTable, hash: number): number {
  const size = table.slots.length;
  return size === 0 ? 0 : table.dipIds[table.slots[(hash >>> 0) % size]!]!; // both indexes are in range by construction
}
