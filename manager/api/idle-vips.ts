/** Finds VIPs with a pool in which no member is up and serves, or with a faulty carrier, for `ananta status`. */
import type { PoolId } from "../../lib/core/brands.js";
import type { ObjectRef } from "../../lib/objects/kinds.js";
import { memberName } from "../../lib/objects/member-names.js";
import { agentlessMembers } from "../../lib/objects/backend-pool.js";
import type { PoolObject } from "../state/objects.js";
import type { StateMachine } from "../state/state-machine.js";
import { isPool, isVip } from "../state/vip-map.js";
import { carrierFault } from "./objects/carrier-problems.js";
import { failOpenText, memberCauses, memberStatus } from "./objects/pool-status.js";

/** Yields once for each VIP: a sentence about its first faulty pool, or null if it has none. */
export function* idleVips(
  state: StateMachine,
  tenant: string | null,
  withoutLease: readonly ObjectRef[],
): Generator<string | null, void> {
  const faults = new Map<PoolObject, string | null>();
  for (const pool of withoutLease.map((ref) => state.object(ref)))
    if (pool !== null && isPool(pool))
      faults.set(pool, `pool ${pool.ref.name} is fenced, and the host of its active member reaches no Manager`);
  for (const vip of state.objects("Vip", tenant)) {
    const isOn = isVip(vip) && !vip.deleting && vip.spec.adminState !== "down";
    const texts = (isOn ? (vip.active?.rules ?? []) : []).flatMap(({ pool: name }) => {
      const pool = state.object({ kind: "BackendPool", tenant: vip.ref.tenant, name });
      if (pool === null || !isPool(pool)) return [];
      if (!faults.has(pool)) {
        const fault = restoreWaitText(state, pool.poolId) ?? faultOf(pool, state);
        faults.set(pool, fault ?? leaseWaitText(pool, state) ?? carrierText(pool, state));
      }
      return faults.get(pool) ?? [];
    });
    yield texts[0] === undefined ? null : `VIP ${vip.ref.tenant}/${vip.ref.name}: ${texts[0]}`;
  }
}

/** Says for which hosts a fenced pool waits after a restore; null: for none. */
export function restoreWaitText(state: StateMachine, poolId: PoolId): string | null {
  const pool = state.restoredPool(poolId);
  if (pool === null || !pool.isFenced || pool.missing.length === 0) return null;
  const names = pool.missing.map((id) => state.host(id)?.name ?? String(id)).join(", ");
  const remedy = "if a host is off for good: ananta host fence NAME --reason TEXT";
  return `pool ${pool.ref.name} is fenced, and waits up to 2 minutes after the restore for ${names}; ${remedy}`;
}

function leaseWaitText({ poolId, ref }: PoolObject, state: StateMachine): string | null {
  if (state.restoredPool(poolId)?.isWaiting !== true) return null;
  return `pool ${ref.name} is fenced, and waits after the restore until earlier leases have expired`;
}

function carrierText(pool: PoolObject, state: StateMachine): string | null {
  const fault = agentlessMembers(pool.spec).length > 0 ? carrierFault(pool, memberStatus(pool, state), state) : null;
  return fault && `in pool ${pool.ref.name}, ${fault.message}`;
}

/** Says why no member serves, even if an operator disabled them all; null: one does. Prefers an unintended cause. */
function faultOf(pool: PoolObject, state: StateMachine): string | null {
  const { name } = pool.ref;
  const members = memberStatus(pool, state);
  const causes = memberCauses(pool, members);
  // A new pool that fails open serves before its first health checks.
  if (causes.some((cause, at) => cause === null || (cause.code === "probe-pending" && members[at]?.serving)))
    return null;
  if (members.some(({ health }) => health === "up"))
    return `no member of pool ${name} serves yet; \`ananta pool health\` shows the one that takes over`;
  const at = Math.max(
    0,
    causes.findIndex((cause) => cause?.isIntended === false),
  );
  const [member, cause] = [members[at], causes[at]];
  if (!member || !cause) return null; // an empty pool, as for a Service scaled to zero; its status shows that
  return `no member of pool ${name} is up (${memberName(member)}: ${member.reason})${failOpenText(pool, state)}; ${cause.remedy}`;
}
