/**
 * Second log entry of a change: MUXes now use the configuration that agents already know. The order within one entry
 * is:
 *
 *   1. Tenants, security groups and pools take their spec. Members that get no new flows any more begin to drain.
 *   2. VIPs take theirs. A VIP that names a pool that was never activated waits for it.
 *   3. VIPs being deleted are removed, then pools being deleted. A pool that an active VIP still names waits for that
 *      VIP. Groups and tenants that no object names are removed last.
 *
 * Waiting objects stay pending, so that activating up to the newest prepared entry completes all of them.
 */
import type { LogIndex } from "../../../lib/core/brands.js";
import type { ActivateCommand } from "../commands/commands.js";
import { removeObject, storeObject } from "../configuration.js";
import { settleDrains } from "./drains.js";
import type { CommandResult } from "../commands/results.js";
import type { State } from "../state.js";
import {
  type PoolObject,
  type VipObject,
  isGlobalEndpoint,
  isGroup,
  isMirrorSession,
  isPool,
  isTenant,
  isVip,
} from "../vip-map.js";
import { type ApplyContext, nothing } from "./outcome.js";

export function activate(context: ApplyContext, command: ActivateCommand): CommandResult {
  const { state, index } = context;
  const prepared = state.objects.pendingObjects().filter((object) => object.updatedIndex <= command.upToIndex);
  const pools = prepared.filter(isPool).sort((a, b) => a.poolId - b.poolId);
  const vips = prepared.filter(isVip).sort((a, b) => a.vipId - b.vipId);
  for (const object of prepared) {
    if (object.deleting) continue;
    if (isTenant(object)) storeObject(state, { ...object, active: object.spec, activeIndex: index });
    else if (isGroup(object)) storeObject(state, { ...object, active: object.spec, activeIndex: index });
  }
  for (const pool of pools) if (!pool.deleting) activatePool(state, pool, index);
  for (const vip of vips) if (!vip.deleting && poolsAreActive(state, vip)) activateVip(state, vip, index);
  for (const vip of vips) if (vip.deleting) removeObject(state, vip);
  for (const pool of pools)
    if (pool.deleting && state.objects.usersOf(pool.poolId).length === 0) removeObject(state, pool);
  for (const endpoint of prepared.filter(isGlobalEndpoint)) if (endpoint.deleting) removeObject(state, endpoint);
  for (const session of prepared.filter(isMirrorSession)) if (session.deleting) removeObject(state, session);
  for (const group of prepared.filter(isGroup)) if (group.deleting) removeObject(state, group);
  for (const tenant of prepared.filter(isTenant)) if (tenant.deleting) removeObject(state, tenant);
  return nothing(context);
}

function activatePool(state: State, pool: PoolObject, index: LogIndex): void {
  settleDrains(state, pool, index);
  storeObject(state, { ...pool, active: pool.spec, activeIndex: index });
}

function activateVip(state: State, vip: VipObject, index: LogIndex): void {
  storeObject(state, { ...vip, active: vip.spec, activeIndex: index });
}

/** Pools of both versions must be active; those of the active version are. */
const poolsAreActive = (state: State, vip: VipObject): boolean =>
  state.objects.poolsNamedBy(vip).every((pool) => pool.active !== null);
