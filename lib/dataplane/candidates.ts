/**
 * The *candidates* for a connection: the first four different members in the Maglev table, from its slot on.
 *
 *     slot   ... 41 42 43 44 45 46 47 ...       hash % size = 42  ->  candidates 7, 12, 9, 3
 *     owner       9  7 12  7  9 12  3
 *
 * They follow the weights, need no table of their own, and mostly lie in one cache line. The best of four is nearly as
 * good as the best of all (Mitzenmacher, *The Power of Two Choices in Randomized Load Balancing*).
 */
export const CANDIDATES_MAX = 4;
/** Number of slots searched. In a pool of four equal members, one is missed for 1 connection in 2,500. */
const WINDOW_SLOTS = 32;

/** Writes the candidates to `list`, and returns their number. `slots` has indexes into `members`. */
export function listCandidates(slots: Uint16Array, members: ArrayLike<number>, hash: number, list: Int32Array): number {
  const wanted = Math.min(CANDIDATES_MAX, members.length);
  const first = (hash >>> 0) % slots.length;
  let count = 0;
  for (let step = 0; step < WINDOW_SLOTS && count < wanted; step++) {
    list[count] = members[slots[(first + step) % slots.length]!]!; // both indexes are in range by construction
    if (list.indexOf(list[count]!) === count) count++;
  }
  return count;
}
