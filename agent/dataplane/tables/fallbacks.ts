/**
 * Fallbacks of a Maglev slot: the members that get it when others are left out of the table. MUXes leave members out on
 * their own, and a host that was offline has missed the tables of that time. The host needs to know neither,
 * because Maglev is close to rendezvous hashing. Members walk through their permutations at speeds in proportion to
 * their weights, and the first to arrive at a slot takes it:
 *
 *     time of arrival = position of the slot in the member's permutation / weight
 *
 * Whichever members are missing, the slot therefore goes to the remaining one with the earliest time, or to one of the
 * next: the speeds vary by a few per cent. Only the last free slots of a table go to whichever member has its turn.
 *
 * The carrier DIPs of an agentless member arrive together, ordered by `carrierLot`, a hash. Those of the slot's own
 * member come first, because the slot stays with that member for as long as it has a carrier.
 */
import type { TableMember } from "../../../lib/dataplane/host-items.js";
import { carrierLot, maglevOffset, maglevSkip } from "../../../lib/dataplane/maglev.js";
import { memberIdOf } from "../../../lib/dataplane/mux-items.js";

/** Scales `carrierLot` to a tie-breaker that is smaller than the difference between two members' arrival times. */
const LOT_TIME = 2 ** -50;

export class Fallbacks {
  readonly #size: number;
  readonly #members: readonly TableMember[];
  readonly #slots: Uint16Array | null;
  readonly #offsets: Uint32Array;
  /** Inverse of each member's skip, modulo the size. */
  readonly #inverses: Uint32Array;
  /** Times of arrival of the DIPs in the list of `append`. */
  readonly #times: Float64Array;

  /**
   * `size`: number of slots, a prime. `listLength`: length of the lists that `append` fills. `slots`: the Maglev table
   * of the members, which are then in order of id.
   */
  constructor(size: number, members: readonly TableMember[], listLength: number, slots: Uint16Array | null = null) {
    this.#slots = slots;
    this.#size = size;
    this.#members = members;
    this.#offsets = Uint32Array.from(members, (member) => maglevOffset(memberIdOf(member), size));
    this.#inverses = Uint32Array.from(members, (member) => inverse(maglevSkip(memberIdOf(member), size), size));
    this.#times = new Float64Array(listLength);
  }

  /**
   * Fills `list` behind its first `count` DIPs with the other members that arrive first at the hash's slot, in their
   * order. Returns the new count. The time grows with the number of members.
   */
  append(hash: number, list: Int32Array, count: number): number {
    const times = this.#times;
    const slot = (hash >>> 0) % this.#size;
    let end = count;
    for (let i = 0; i < this.#members.length; i++) {
      const { dipId } = this.#members[i]!; // all indexes are below their lengths
      const time = this.#arrival(i, slot);
      let at = end;
      while (at > count && times[at - 1]! > time) at--;
      if (at === list.length || (count > 0 && list.lastIndexOf(dipId, count - 1) >= 0)) continue;
      if (end < list.length) end++;
      list.copyWithin(at + 1, at, end - 1);
      times.copyWithin(at + 1, at, end - 1);
      list[at] = dipId;
      times[at] = time;
    }
    return end;
  }

  /** Returns the member that arrives first at the hash's slot, among those that `accepts`; 0: there is none. */
  first(hash: number, accepts: (dipId: number) => boolean): number {
    const slot = (hash >>> 0) % this.#size;
    let first = 0;
    let firstTime = Infinity;
    for (let i = 0; i < this.#members.length; i++) {
      const { dipId } = this.#members[i]!; // i < length
      const time = this.#arrival(i, slot);
      if (time >= firstTime || !accepts(dipId)) continue;
      first = dipId;
      firstTime = time;
    }
    return first;
  }

  /** Time of arrival of the member with the index `i`. */
  #arrival(i: number, slot: number): number {
    const size = this.#size;
    const { dipId, memberId, weight } = this.#members[i]!;
    const time = (((slot + size - this.#offsets[i]!) * this.#inverses[i]!) % size) / weight;
    if (memberId === undefined) return time;
    const isOwner = this.#slots !== null && this.#members[this.#slots[slot]!]!.memberId === memberId;
    return (isOwner ? -1 : time) + carrierLot(dipId, slot) * LOT_TIME;
  }
}

/** Multiplicative inverse modulo a prime below 2^26, by Fermat's little theorem. */
function inverse(value: number, prime: number): number {
  let result = 1;
  for (let power = value, exponent = prime - 2; exponent > 0; power = (power * power) % prime, exponent >>= 1)
    if ((exponent & 1) === 1) result = (result * power) % prime;
  return result;
}
