/**
 * Capacity of a pool: the number of members that its Maglev table is sized for, and `maxMembers` of its rows in the
 * views (docs/internals/decisions/0109-tables-grow-in-steps.md). Another size moves nearly all slots, so the capacity
 * grows in few steps, and never shrinks. Below `LEVEL_OF.growingPools` it is always `maxMembers` of the spec.
 */
import { maglevCapacity } from "../../lib/dataplane/maglev.js";
import { type BackendPoolSpec, FIXED_MEMBERS_MAX, POOL_MEMBERS_MAX } from "../../lib/objects/backend-pool.js";
import type { PoolObject } from "./objects.js";

/** Capacities to which a pool grows. 163 members fit into the table of a pool with the default `maxMembers`. */
const STEPS = [163, FIXED_MEMBERS_MAX, POOL_MEMBERS_MAX];

/** Capacity that the pool would have with this spec. `pool`: the stored pool; null for a new one. */
export function capacityWith(pool: PoolObject | null, { maxMembers, members }: BackendPoolSpec): number {
  const present = Math.max(pool?.capacity ?? pool?.active?.maxMembers ?? 0, maxMembers);
  if (members.length <= present) return present;
  return [maglevCapacity(present), ...STEPS].find((step) => step >= members.length) ?? members.length;
}

/** Returns the pool with the capacity of its active version. `before` is the stored one, or null. */
export function withCapacity(pool: PoolObject, before: PoolObject | null): PoolObject {
  if (pool.active === null) return pool;
  const capacity = capacityWith(before ?? pool, pool.active);
  return capacity === (pool.capacity ?? pool.active.maxMembers) ? pool : { ...pool, capacity };
}
