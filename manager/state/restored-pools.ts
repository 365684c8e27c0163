/**
 * Pools with one active member, in the first two minutes after a restore. The restored state may name a member that has
 * been replaced since. The members' hosts have the newer terms, and declare them before they register
 * (`stages/restored-terms.ts`).
 *
 * (R1) A fenced pool gets no lease until each of these hosts has registered or was fenced, or the two minutes are over.
 *      Any host may be the only one that knows the last term.
 * (R2) A fenced pool also waits for the duration of its longest lease, because one of the lost Managers may still run.
 * (R3) A pool with `singleActive: available` does not wait. Its MUXes and hosts use the latest term that any has seen.
 * (R4) From `LEVEL_OF.restoredTerms` on, a fenced pool begins no term of its own while a host is missing. Nobody would
 *      serve in it, and the next leader could not tell it from a declared one. Failover resumes when the wait is over.
 */
import type { DipId, HostId, PoolId } from "../../lib/core/brands.js";
import { fenceMsOf } from "../../lib/dataplane/member-facts.js";
import type { ObjectRef } from "../../lib/objects/kinds.js";
import { placesOf } from "./dip-table.js";
import { memberIds } from "./kinds/backend-pool.js";
import { byNumber } from "./order.js";
import type { State } from "./state.js";
import { leaseMsOf, specInUse } from "./views/pool-items.js";

export interface RestoredPool {
  readonly ref: ObjectRef;
  readonly isFenced: boolean;
  /** Host of each member that has one, and of each carrier DIP. */
  readonly hostOf: ReadonlyMap<DipId, HostId>;
  /** Hosts of `hostOf` that have not registered since the restore, in order of id. */
  readonly missing: readonly HostId[];
  /** True while the pool gets no lease (R1, R2), which is at most until the cluster time `waitEndMs`. */
  readonly isWaiting: boolean;
  readonly waitEndMs: number;
}

/** The pool's state after a restore; null after two minutes, for a newer pool, and for one without `singleActive`. */
export function restoredPool(state: State, poolId: PoolId): RestoredPool | null {
  const { nowMs } = state.time;
  const restore = state.epoch.recent(nowMs);
  const pool = state.objects.poolById(poolId);
  if (restore === null || pool === null || pool.createdIndex > restore.index) return null;
  const { singleActive } = specInUse(pool);
  if (singleActive === undefined) return null;
  const hostOf = new Map<DipId, HostId>();
  for (const id of memberIds(state, pool))
    for (const { dipId, hostId, pools } of placesOf(state.dips.must(id)))
      if (pools.has(poolId)) hostOf.set(dipId, hostId);
  const missing = [...new Set(hostOf.values())].filter((hostId) => state.epoch.mustStillDeclare(hostId)).sort(byNumber);
  const isFenced = singleActive === "fenced";
  const leaseMs = Math.max(leaseMsOf(specInUse(pool)), state.actives.get(poolId)?.longestLeaseMs ?? 0);
  const waitEndMs = missing.length > 0 ? restore.endMs : restore.atMs + fenceMsOf(leaseMs);
  return { ref: pool.ref, isFenced, hostOf, missing, isWaiting: isFenced && nowMs < waitEndMs, waitEndMs };
}

/** True while only a term that a host declares can change the pool's active member (R4). */
export function keepsTerm(state: State, poolId: PoolId): boolean {
  const pool = state.has("restoredTerms") ? restoredPool(state, poolId) : null;
  return pool !== null && pool.isFenced && pool.missing.length > 0;
}

/** Number of hosts still awaited after a restore. When it changes, `fencedPools` need `settleActive` again (R4). */
export const awaitedHostCount = (state: State): number =>
  state.has("restoredTerms") && state.epoch.recent(state.time.nowMs) !== null ? state.epoch.missingCount : 0;

/** All fenced pools, including those that have had no active member. O(all pools). */
export const fencedPools = (state: State): readonly PoolId[] =>
  state.objects.sorted("BackendPool").flatMap((pool) => (specInUse(pool).singleActive === "fenced" ? pool.poolId : []));

/** Cluster time in ms at which an entry would end the wait of a pool; null: none waits. */
export function nextWaitEndMs(state: State): number | null {
  if (state.epoch.recent(state.time.nowMs) === null) return null;
  const pools = fencedPools(state).map((poolId) => restoredPool(state, poolId));
  const ends = pools.flatMap((pool) => (pool?.isWaiting === true ? pool.waitEndMs : []));
  return ends.length === 0 ? null : Math.min(...ends);
}
