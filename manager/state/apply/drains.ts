/** Starts and ends drains of pool members with the pool's `drainTimeoutSeconds`; see `drain-table`. */
import type { DipId, LogIndex, PoolId } from "../../../lib/core/brands.js";
import { carriersOf } from "../dip-table.js";
import type { Drain } from "../drain-table.js";
import type { BackendPoolSpec, PoolMember } from "../../../lib/objects/backend-pool.js";
import { isMeant, memberDip } from "../pool-members.js";
import type { State } from "../state.js";
import type { PoolObject } from "../objects.js";

/**
 * Updates the drains of a pool whose spec is activated in this entry. Members that get no new flows from now on drain;
 * members that get some again do not. Without a timeout, flows end by themselves. A changed timeout counts from the
 * start of the drain. An ended drain stays ended.
 */
export function settleDrains(state: State, { poolId, ref, spec, active }: PoolObject, index: LogIndex): void {
  const { drains, dips, time } = state;
  const withIds = (members: readonly PoolMember[]): readonly (readonly [DipId, PoolMember])[] =>
    members.flatMap((member) => {
      const dip = memberDip(poolId, member, dips.getOrCreate(ref.tenant, member.dip));
      return isMeant(member, dip) ? [[dip.dipId, member] as const] : [];
    });
  const activeMembers = withIds(active?.members ?? []);
  const wanted = new Map<DipId, Drain["leftPort"]>();
  for (const { dipId, leftPort } of drains.ofPool(poolId)) if (leftPort !== null) wanted.set(dipId, leftPort);
  for (const [dipId, { port }] of activeMembers) wanted.set(dipId, port);
  for (const [dipId, { weight }] of withIds(spec.members)) {
    if (weight === 0) wanted.set(dipId, null);
    else wanted.delete(dipId);
  }
  for (const { dipId } of drains.ofPool(poolId)) if (!wanted.has(dipId)) forget(state, poolId, dipId);
  for (const [dipId, leftPort] of wanted) {
    const before = drains.get(poolId, dipId);
    const timeoutMs = 1_000 * (leftPort === null ? spec.drainTimeoutSeconds : leavingSeconds(spec));
    if (before?.isOver === true) {
      // The DIP returned with weight 0, or left after its drain had ended.
      if (before.leftPort !== leftPort) drains.put({ ...before, endsMs: time.nowMs, leftPort });
    } else if (timeoutMs === 0) forget(state, poolId, dipId);
    else {
      const sinceMs = before?.sinceMs ?? time.nowMs;
      const drain = { poolId, dipId, sinceMs, endsMs: sinceMs + timeoutMs, isOver: false, leftPort };
      drains.put(drain.endsMs > time.nowMs ? drain : ended(drain, time.nowMs));
    }
    state.projection.memberChanged(dipId);
  }
  for (const [dipId, member] of activeMembers) {
    const drain = drains.get(poolId, dipId);
    if (drain !== null && drain.leftPort !== null) keepVerdict(state, drain, member, index);
  }
}

/** Drain time of a member that has left. It covers `demote`, which the host runs only while the member has a gate. */
const leavingSeconds = ({ drainTimeoutSeconds, commands }: BackendPoolSpec): number =>
  Math.max(drainTimeoutSeconds, commands?.timeoutSeconds ?? 0);

/**
 * Stores the `adminState` of a member that leaves its pool as its health, so that it stays up or down while it drains.
 * Its health check stops, and the `adminState`, which overrode the check, is gone with its spec.
 */
function keepVerdict(
  { health, time }: State,
  { poolId, dipId }: Drain,
  { adminState }: PoolMember,
  index: LogIndex,
): void {
  if (adminState === "up") health.remove(poolId, dipId);
  if (adminState === "down" && !health.isDown(poolId, dipId))
    health.put({ poolId, dipId, reason: "adminState is down", sinceMs: time.nowMs, index });
}

/** Removes a drain and the health of its DIP, unless the DIP is a member again. */
function forget(state: State, poolId: PoolId, dipId: DipId): void {
  state.drains.remove(poolId, dipId);
  const member = state.dips.must(dipId);
  for (const dip of [member, ...carriersOf(member)]) if (!dip.pools.has(poolId)) state.health.remove(poolId, dip.dipId);
}

/** Removes the drains of a pool that was removed. */
export function forgetDrains(state: State, poolId: PoolId): void {
  for (const { dipId } of state.drains.ofPool(poolId)) {
    forget(state, poolId, dipId);
    state.projection.memberChanged(dipId);
  }
}

/** Ends the drains that are due, and removes those that were visible long enough. */
export function endDrains(state: State, nowMs: number): void {
  for (const drain of state.drains.due(nowMs)) {
    const { poolId, dipId, isOver } = drain;
    if (isOver) forget(state, poolId, dipId);
    else state.drains.put(ended(drain, nowMs));
    state.projection.poolChanged(poolId);
    state.projection.memberChanged(dipId);
  }
}

/** Marks the drain as ended at `nowMs`, which may be long after its deadline: cluster time can advance in jumps. */
const ended = (drain: Drain, nowMs: number): Drain => ({ ...drain, endsMs: nowMs, isOver: true });

/** Number of former members that would drain, beside the members of `spec`, if `spec` took effect now. */
export function leavingCount(state: State, pool: PoolObject, spec: BackendPoolSpec): number {
  const stays = new Set<string>(spec.members.map(({ dip }) => dip));
  const address = ({ dipId }: Drain): string => state.dips.must(dipId).address;
  const leaving = new Set(state.drains.leftOf(pool.poolId).map(address));
  if (leavingSeconds(spec) > 0) for (const { dip } of pool.active?.members ?? []) leaving.add(dip);
  return [...leaving].filter((dip) => !stays.has(dip)).length;
}
