/**
 * Stores and removes objects, and updates everything that depends on them: which pools name a DIP, which ranges rules
 * hold, which DIPs may get SNAT ports, and which views must be recomputed. All changes of objects go through these
 * functions.
 */
import type { HostId } from "../../lib/core/brands.js";
import { objectKey } from "../../lib/objects/kinds.js";
import { carriersOf, type DipRecord } from "./dip-table.js";
import { memberIds } from "./kinds/backend-pool.js";
import { behaviourOf } from "./kinds/index.js";
import type { AnyStoredObject, PoolObject } from "./objects.js";
import { byNumber } from "./order.js";
import { memberDips } from "./pool-members.js";
import type { State } from "./state.js";
import { verdictOn } from "./views/pool-items.js";
import { isPool, isVip } from "./vip-map.js";

/** Inserts or replaces an object. Pools must be stored before the VIPs that name them. */
export function storeObject(state: State, object: AnyStoredObject): void {
  const behaviour = behaviourOf(object.ref.kind);
  if (behaviour.store === undefined) state.objects.put(object);
  else behaviour.store(state, object, state.objects.get(object.ref));
}

/** Removes an object. VIPs must be removed before the pools that they name. */
export function removeObject(state: State, object: AnyStoredObject): void {
  const behaviour = behaviourOf(object.ref.kind);
  state.generations.forget(object);
  if (state.has("lastGenerations")) state.lastGenerations.put(objectKey(object.ref), object.generation);
  if (behaviour.remove === undefined) state.objects.remove(object);
  else behaviour.remove(state, object);
}

/**
 * Hosts that run members of the object, or of the pools that it names, in either version; in order of id. Silent hosts
 * are left out: waiting for one would delay every change of its pools.
 */
export function hostsOf(state: State, object: AnyStoredObject): readonly HostId[] {
  const hosts = new Set<HostId>();
  for (const pool of poolsOf(state, object)) {
    for (const id of memberIds(state, pool)) {
      const { hostId, carriers } = state.dips.must(id);
      for (const host of [hostId, ...(carriers?.keys() ?? [])])
        if (host !== null && !state.hosts.must(host).isExpired) hosts.add(host);
    }
  }
  return [...hosts].sort(byNumber);
}

/** True if a member of the object, or of the pools that it names, still awaits its first health check. */
export function awaitsHealthChecks(state: State, object: AnyStoredObject): boolean {
  if (object.deleting || !state.has("memberFacts")) return false;
  const isAwaited = (pool: PoolObject, dip: DipRecord): boolean =>
    dip.hostId !== null && verdictOn(state, pool, dip) === "pending" && !state.hosts.must(dip.hostId).isExpired;
  return [...poolsOf(state, object)].some(
    (pool) =>
      pool.spec.probe !== null &&
      memberDips(state.dips, pool, pool.spec).some(
        (dip) => isAwaited(pool, dip) || carriersOf(dip).some((one) => isAwaited(pool, one)),
      ),
  );
}

const poolsOf = (state: State, object: AnyStoredObject): Iterable<PoolObject> =>
  isPool(object) ? [object] : isVip(object) ? state.objects.poolsNamedBy(object) : [];
