/** BackendPool in the state: which pools name a DIP, the health of members, and the VIPs that use the pool. */
import type { DipId, PoolId } from "../../../lib/core/brands.js";
import { isEqual } from "../../../lib/core/equal.js";
import { agentlessMembers, FIXED_MEMBERS_MAX } from "../../../lib/objects/backend-pool.js";
import { checkAgentless } from "../apply/agentless-checks.js";
import { forgetDrains, settleDrains } from "../apply/drains.js";
import { awaitHealthCheck } from "../apply/health.js";
import { AGENTLESS_MAX, MEMBERS_MAX, POOLS_MAX } from "../apply/limits.js";
import { checkPool } from "../apply/pool-checks.js";
import { assignNatPorts } from "../nat-ports.js";
import type { PoolObject } from "../objects.js";
import { capacityWith, withCapacity } from "../pool-capacity.js";
import { changedMembers, hasAgentless, memberDips } from "../pool-members.js";
import { createPortDips, PORT_DIPS_MAX, sharingMembers } from "../port-dips.js";
import type { ObjectFields } from "../snapshot/snapshot-lines.js";
import type { State } from "../state.js";
import { isSpecNew, membersToHold, poolNames, versionsOf } from "../vip-map.js";
import type { Behaviour } from "./behaviour.js";

/** Number of pools with the largest Maglev table that tenants share. Each takes 512 KB of every MUX's memory. */
const LARGE_POOLS_MAX = 256;

type Line = readonly [PoolId, ...ObjectFields, capacity?: number];

export const backendPool: Behaviour<PoolObject> = {
  activation: "staged",
  snapshotTag: "pool",
  shared: [
    { noun: "pools", limit: POOLS_MAX },
    {
      noun: "members",
      limit: MEMBERS_MAX,
      // Former members stay in the tables while they drain.
      amount: (spec, stored, state) =>
        stored === null
          ? spec.members.length
          : membersToHold({ spec, active: stored.active }) +
            state.drainsOf(stored.poolId).filter(({ leftPort }) => leftPort !== null).length,
    },
    {
      noun: `pools for more than ${FIXED_MEMBERS_MAX} members`,
      limit: LARGE_POOLS_MAX,
      amount: (spec, stored) => Number(capacityWith(stored, spec) > FIXED_MEMBERS_MAX),
    },
    { noun: "members that share an address", limit: PORT_DIPS_MAX, amount: (spec) => sharingMembers(spec).length },
    { noun: "agentless members", limit: AGENTLESS_MAX, amount: (spec) => agentlessMembers(spec).length },
  ],
  check: checkPool,
  checkTogether: checkAgentless,
  users: ({ objects }, { poolId, ref }) =>
    objects.usersOf(poolId).filter((vip) => poolNames(vip.spec).includes(ref.name)),
  create: ({ objects }, pool) => ({ ...pool, poolId: objects.nextPoolId++ as PoolId }),
  store,
  remove,
  // A VIP may still name the pool in the version that MUXes use.
  mustWait: ({ objects }, pool) => pool.deleting && objects.usersOf(pool.poolId).length > 0,
  beforeActivation: settleDrains,
  idOf: ({ poolId }) => poolId,
  line: {
    write: (fields, { poolId, capacity }): Line =>
      capacity === undefined ? [poolId, ...fields] : [poolId, ...fields, capacity],
    read: ([poolId, tenant, name, labels, versions, counters, capacity]: Line) => [
      [tenant, name, labels, versions, counters],
      capacity === undefined ? { poolId } : { poolId, capacity },
    ],
  },
};

function store(state: State, pool: PoolObject, before: PoolObject | null): void {
  const { poolId } = pool;
  const left = before === null ? new Set<DipId>() : memberIds(state, before);
  state.objects.put(withCapacity(pool, before));
  if (before === null ? pool.updatedIndex > state.appliedIndex : pool.spec !== before.spec) createPortDips(state, pool);
  const now = memberIds(state, pool);
  const wasAgentless = state.agentlessPools.delete(poolId);
  if (hasAgentless(pool)) state.agentlessPools.add(poolId);
  for (const id of left) {
    if (now.has(id)) continue;
    state.dips.must(id).pools.delete(poolId);
    if (state.drains.get(poolId, id) === null) state.health.remove(poolId, id);
  }
  if (versionsOf(pool).every(({ probe }) => probe === null)) for (const id of now) state.health.remove(poolId, id);
  for (const id of now) state.dips.must(id).pools.add(poolId);
  // New members await their first health check. Skipped while a snapshot is read, which contains their health.
  if (pool.updatedIndex > state.appliedIndex)
    for (const id of now) if (!left.has(id)) awaitHealthCheck(state, poolId, id, pool.updatedIndex);
  // The rows about a member do not depend on the other members.
  const changed = before === null ? null : changedMembers(before, pool);
  poolChanged(
    state,
    pool,
    [...left, ...now].filter((id) => changed?.has(state.dips.must(id).address) ?? true),
  );
  for (const vip of state.objects.usersOf(poolId)) {
    const natPorts = assignNatPorts(state.objects, vip);
    if (vip.spec.inboundNat.length + (vip.active?.inboundNat.length ?? 0) > 0) state.projection.vipChanged(vip.vipId);
    if (wasAgentless !== hasAgentless(pool)) state.projection.vipChanged(vip.vipId); // agentless pools have no FastPath
    if (!isEqual(natPorts, vip.natPorts)) state.objects.put({ ...vip, natPorts });
    if (isSpecNew(pool, before) && vip.spec.outbound?.pools.includes(pool.ref.name) === true)
      state.snat.lendingChanged(vip.spec.address);
  }
}

function remove(state: State, pool: PoolObject): void {
  const members = memberIds(state, pool);
  for (const id of members) {
    state.dips.must(id).pools.delete(pool.poolId);
    state.health.remove(pool.poolId, id);
  }
  forgetDrains(state, pool.poolId);
  state.agentlessPools.delete(pool.poolId);
  poolChanged(state, pool, [...members]);
  state.objects.remove(pool);
}

/** Ids of the members in both versions. DIPs get their id when they are first named. */
export function memberIds(state: State, pool: PoolObject): Set<DipId> {
  const ids = new Set<DipId>();
  for (const spec of versionsOf(pool)) {
    state.dips.getOrCreateAll(pool.ref.tenant, spec.members);
    for (const { dipId } of memberDips(state.dips, pool, spec)) ids.add(dipId);
  }
  return ids;
}

function poolChanged(state: State, pool: PoolObject, members: readonly DipId[]): void {
  state.outbound.objectsChanged();
  state.projection.poolChanged(pool.poolId);
  for (const id of members) state.projection.memberChanged(id);
  for (const { dipId } of state.drains.leftOf(pool.poolId)) state.projection.memberChanged(dipId);
}
