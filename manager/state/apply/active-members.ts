/** Chooses the active member of pools with `singleActive`; see `active-table`. */
import type { DipId, HostId, IpAddress, LogIndex, PoolId } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { given } from "../../../lib/core/present.js";
import { LEASE_MS } from "../../../lib/core/lease-time.js";
import { type ActiveTerm, isLaterTerm } from "../../../lib/dataplane/member-facts.js";
import { memberIdOf } from "../../../lib/dataplane/mux-items.js";
import { bestMembers, successorIn } from "../../../lib/dataplane/serving-members.js";
import type { PoolMember } from "../../../lib/objects/backend-pool.js";
import { memberName } from "../../../lib/objects/member-names.js";
import type { ActiveRecord } from "../active-table.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import { placesOf } from "../dip-table.js";
import { memberIds } from "../kinds/backend-pool.js";
import type { PoolObject } from "../objects.js";
import { memberOf } from "../pool-members.js";
import { keepsTerm, restoredPool } from "../restored-pools.js";
import type { State } from "../state.js";
import { leaseMsOf, poolItem, specInUse } from "../views/pool-items.js";
import { nothing, refuse, succeed } from "./outcome.js";

/** Replaces an active member that cannot serve. Runs after the commands of an entry, for each changed pool. */
export function settleActive(state: State, poolId: PoolId, index: LogIndex): void {
  const pool = state.objects.poolById(poolId);
  if (pool === null || specInUse(pool).singleActive === undefined) {
    state.actives.remove(poolId);
    return;
  }
  // With `commands`, each member's gate item lists all members, so every item must be recomputed.
  if (specInUse(pool).commands !== undefined) membersChanged(state, pool);
  const record = state.actives.get(poolId);
  if (record !== null) state.actives.put({ ...record, ...longestLease(pool, record) });
  if (keepsTerm(state, poolId)) return;
  const before = state.actives.get(poolId);
  // A member that has moved needs a new epoch, too: its former host may still have the lease.
  const hosts = before === null ? [] : hostsOf(state, poolId, before.dipId);
  const hasMoved = before !== null && hosts.length > 0 && !hosts.includes(before.hostId);
  // Carriers hold no lease, so an agentless member keeps its term when its carriers change or it gets its own host.
  const dip = before && state.agentlessPools.has(poolId) ? state.dips.get(before.dipId) : null;
  if (before && dip?.carriers?.size && (hasMoved || dip.hostId !== null))
    state.actives.put({ ...before, hostId: hosts[0]! });
  const moved = hasMoved && state.actives.get(poolId)?.hostId === before.hostId ? before.dipId : null;
  const dipId = successorIn(poolItem(state, pool, specInUse(pool))) ?? moved;
  if (dipId !== null) beginTerm(state, pool, { epoch: (before?.epoch ?? 0) + 1, dipId }, index);
}

/** Hosts that run or carry the member. */
function hostsOf({ dips, agentlessPools }: State, poolId: PoolId, dipId: DipId): readonly HostId[] {
  const dip = dips.get(dipId);
  const places = dip === null ? [] : placesOf(dip);
  return places.flatMap(({ hostId, member }) => (member && !agentlessPools.has(poolId) ? [] : hostId));
}

/** Longest lease that may be valid; it may predate a lowering of `leaseSeconds`. `record` null: no earlier lease. */
function longestLease(pool: PoolObject, record: ActiveRecord | null): Pick<ActiveRecord, "longestLeaseMs"> {
  const longestLeaseMs = Math.max(leaseMsOf(specInUse(pool)), record?.longestLeaseMs ?? 0);
  return longestLeaseMs > LEASE_MS ? { longestLeaseMs } : {};
}

/** True if the previous member's host still has a gate of the pool. Without one, it never runs or reports `demote`. */
export function mayDemote(state: State, pool: PoolObject, { handover }: ActiveRecord): boolean {
  if (handover === undefined) return false;
  const gated = [...memberIds(state, pool), ...state.drains.leftOf(pool.poolId).map(({ dipId }) => dipId)];
  return gated.some((dipId) => state.dips.must(dipId).hostId === handover.from);
}

/** See `StateMachine.standbyHosts`. */
export function standbyHosts(state: State, poolId: PoolId): readonly HostId[] {
  const pool = state.objects.poolById(poolId);
  const best = pool === null ? [] : bestMembers(poolItem(state, pool, specInUse(pool)));
  return best.flatMap(({ dipId, silent }) => (silent ? [] : (state.dips.get(dipId)?.hostId ?? [])));
}

/** Sets the active member. A pending handover is kept: the replaced member never served. `index` null: no wait. */
function beginTerm(state: State, pool: PoolObject, term: ActiveTerm, index: LogIndex | null): void {
  const { poolId } = pool;
  const before = state.actives.get(poolId);
  const former = before && state.dips.get(before.dipId);
  const others = former?.carriers?.size
    ? placesOf(former).flatMap(({ hostId }) => (hostId === before?.hostId ? [] : hostId))
    : [];
  const carriers = given({ carriers: others.length > 0 ? others : undefined });
  const handover =
    before === null || index === null ? undefined : (before.handover ?? { from: before.hostId, index, ...carriers });
  const hostId = hostsOf(state, poolId, term.dipId)[0]!; // only members with a host are chosen
  const { epoch, dipId } = term;
  state.actives.put({ poolId, epoch, dipId, hostId, ...given({ handover }), ...longestLease(pool, before) });
  termChanged(state, pool);
}

function termChanged(state: State, pool: PoolObject): void {
  state.projection.poolChanged(pool.poolId);
  membersChanged(state, pool);
}

function membersChanged(state: State, pool: PoolObject): void {
  for (const dipId of memberIds(state, pool)) state.projection.memberChanged(dipId);
  for (const { dipId } of state.drains.leftOf(pool.poolId)) state.projection.memberChanged(dipId);
}

/** An operator names the active member. `dip` null: the next one in the order of succession that can serve. */
export const SWITCH_POOL = defineCommand({
  kind: "switch-pool",
  level: LEVEL_OF.singleActive,
  fields: {
    tenant: field.label,
    name: field.label,
    dip: field.nullable(field.address),
    port: field.optional(field.count, LEVEL_OF.portDips, "a port of the member"),
  },
  apply(context, { tenant, name, dip, port }) {
    const { state, index } = context;
    const pool = state.objects.pool(tenant, name);
    const subject = `BackendPool ${tenant}/${name}`;
    if (pool === null) return refuse(context, "NOT_FOUND", `${subject} does not exist`);
    const spec = specInUse(pool);
    if (spec.singleActive === undefined)
      return refuse(context, "FAILED_PRECONDITION", `${subject} has no active member; set spec.singleActive`);
    const isNamed = (member: PoolMember | undefined): boolean =>
      member?.dip === dip && member.port === (port ?? member.port);
    const named = memberName({ dip, port });
    if (dip !== null && !spec.members.some(isNamed))
      return refuse(context, "NOT_FOUND", `${named} is no member of ${subject}`, { dip });
    const before = state.actives.get(pool.poolId);
    const addressOf = (dipId: DipId): IpAddress => state.dips.must(dipId).address;
    const item = poolItem(state, pool, spec);
    const presentRank = item.members.find((member) => memberIdOf(member) === before?.dipId)?.rank ?? 0;
    const able = bestMembers(item)
      .map((member) => ({ dipId: memberIdOf(member), rank: member.rank }))
      .filter(({ dipId }) =>
        dip === null ? dipId !== before?.dipId : isNamed(memberOf(pool, spec, state.dips.must(dipId))),
      )
      .sort((a, b) => a.rank! - b.rank!); // members of such a pool have a rank
    const chosen =
      able.find(({ dipId }) => dipId === before?.dipId) ?? able.find(({ rank }) => rank! > presentRank) ?? able[0];
    if (chosen === undefined) {
      const who = dip === null ? `no other member of ${subject} is up` : `member ${named} of ${subject} is not up`;
      return refuse(context, "FAILED_PRECONDITION", `${who}; "ananta pool health" says why`);
    }
    const changed = chosen.dipId !== before?.dipId;
    const epoch = (before?.epoch ?? 0) + Number(changed);
    if (changed) beginTerm(state, pool, { epoch, dipId: chosen.dipId }, index);
    return succeed(context, {
      kind: "pool-switched",
      poolId: pool.poolId,
      dip: addressOf(chosen.dipId),
      epoch,
      changed,
    });
  },
});

/** Ends the handover that began with the log entry `sinceIndex`, so that the waiting member serves. */
export const END_HANDOVER = defineCommand({
  kind: "end-handover",
  level: LEVEL_OF.singleActive,
  fields: { poolId: field.poolId, sinceIndex: field.logIndex },
  apply(context, { poolId, sinceIndex }) {
    const { state } = context;
    const record = state.actives.get(poolId);
    const pool = state.objects.poolById(poolId);
    if (pool === null || record?.handover?.index !== sinceIndex) return nothing(context);
    if (state.has("restoredTerms")) {
      const { epoch, dipId, hostId } = record; // under `keepsTerm`, the member may have no host any more
      state.actives.put({ poolId, epoch, dipId, hostId, ...longestLease(pool, null) });
      termChanged(state, pool);
    } else beginTerm(state, pool, record, null);
    return nothing(context);
  },
});

/**
 * Adopts a term that MUXes began without Managers, or that a restore has lost. A host with a member of the pool reports
 * it. Ignored if the state has a later term. A fenced pool adopts one only while it awaits that host after a restore.
 */
export const ADOPT_TERM = defineCommand({
  kind: "adopt-term",
  level: LEVEL_OF.singleActive,
  fields: { hostId: field.hostId, poolId: field.poolId, epoch: field.count, dipId: field.dipId },
  apply(context, { hostId, poolId, epoch, dipId }) {
    const { state, index } = context;
    const pool = state.objects.poolById(poolId);
    const before = state.actives.get(poolId);
    if (pool === null) return nothing(context);
    const isAvailable = specInUse(pool).singleActive === "available";
    const isRestored = state.has("restoredTerms") && restoredPool(state, poolId)?.missing.includes(hostId) === true;
    if (!isAvailable && !isRestored) return nothing(context);
    const hosts = new Map([...memberIds(state, pool)].map((id) => [id, hostsOf(state, poolId, id)]));
    if (![...hosts.values()].flat().includes(hostId) || (before !== null && !isLaterTerm({ epoch, dipId }, before)))
      return nothing(context);
    if (hosts.get(dipId)?.length) beginTerm(state, pool, { epoch, dipId }, isAvailable ? null : index);
    // The reported member has left meanwhile. The current active member gets an epoch that hosts and MUXes accept.
    else if (before !== null && hosts.get(before.dipId)?.length)
      beginTerm(state, pool, { epoch: epoch + 1, dipId: before.dipId }, index);
    return nothing(context);
  },
});
