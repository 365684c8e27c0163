/** Handlers for operator actions on VIPs, pools, MUXes and hosts, such as drain or fence. Each is one log entry. */
import { parseIpAddress } from "../../lib/core/address.js";
import type { LogIndex } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { LEVEL_OF, needsLevel } from "../../lib/core/feature-level.js";
import { servingMembers } from "../../lib/dataplane/serving-members.js";
import type { ObjectRef } from "../../lib/objects/kinds.js";
import { type CallContext, sleep } from "../../lib/runtime/env.js";
import { checkName } from "../projection/registration.js";
import type { ReplicaView } from "../replica-view.js";
import type { Command } from "../state/commands/commands.js";
import { isPool } from "../state/vip-map.js";
import { budget, commit } from "./commit.js";
import { hostConnections } from "./flows/host-connections.js";
import { restoreWaitText } from "./idle-vips.js";
import { whenMuxesHave } from "./in-force.js";
import { refOf } from "./operator-service.js";
import type { OperatorHandlers } from "./parts.js";
import { onNewestState, readPoint } from "./read-state.js";

/** Time in ms within which MUXes act on a host's report that its member was promoted. */
const HOST_REPORT_MS = 250;

/** Maximum length in characters of the reason for a fence, a withdrawal or a drain. */
const REASON_MAX = 256;

export const withdrawVip: OperatorHandlers["withdrawVip"] = async ({ replica }, request, call) => {
  const { tenant, name } = refOf({ kind: "Vip", tenant: request.tenant, name: request.name }, "vip");
  const reason = checkReason(request.reason);
  const forSeconds = request.forSeconds;
  if (forSeconds !== 0 && (forSeconds < 30 || forSeconds > 86_400))
    throw new AnantaError("INVALID_ARGUMENT", `for_seconds: ${forSeconds} is out of bounds; use 30 to 86400`);
  const command: Command = { kind: "withdraw-vip", tenant, name, reason, forSeconds, isOverload: false };
  const { index } = await commit(replica, request, call, command, "none");
  return { index };
};

export const restoreVip: OperatorHandlers["restoreVip"] = async ({ replica }, request, call) => {
  const { tenant, name } = refOf({ kind: "Vip", tenant: request.tenant, name: request.name }, "vip");
  const { index } = await commit(replica, request, call, { kind: "restore-vip", tenant, name }, "none");
  return { index };
};

export const fenceHost: OperatorHandlers["fenceHost"] = async ({ replica }, request, call) => {
  const reason = checkReason(request.reason);
  const command: Command = { kind: "fence-host", name: checkName(request.host, "host"), reason };
  const { index, value } = await commit(replica, request, call, command, "host-fenced");
  return { ranges: value.ranges, index };
};

export const removeHost: OperatorHandlers["removeHost"] = async ({ replica }, request, call) => {
  const name = checkName(request.name, "name");
  const { index } = await commit(replica, request, call, { kind: "remove-host", name }, "none");
  return { index };
};

export const removeMux: OperatorHandlers["removeMux"] = async ({ replica }, request, call) => {
  const name = checkName(request.name, "name");
  const { index } = await commit(replica, request, call, { kind: "remove-mux", name }, "none");
  return { index };
};

export const drainMux: OperatorHandlers["drainMux"] = async ({ replica }, request, call) => {
  const name = checkName(request.name, "name");
  const reason = checkReason(request.reason);
  const command: Command = { kind: "drain-mux", name, reason, force: request.force };
  const { index, value, leftMs } = await commit(replica, request, call, command, "mux-drained");
  const { changed, announcing } = value;
  return { index, changed, announcing, inForce: await whenMuxesHave(replica, index, leftMs()) };
};

export const undrainMux: OperatorHandlers["undrainMux"] = async ({ replica }, request, call) => {
  const command: Command = { kind: "undrain-mux", name: checkName(request.name, "name") };
  const { index, value, leftMs } = await commit(replica, request, call, command, "mux-undrained");
  const { changed, announcing } = value;
  return { index, changed, announcing, inForce: await whenMuxesHave(replica, index, leftMs()) };
};

export const drainHost: OperatorHandlers["drainHost"] = async (parts, request, call) => {
  const { replica } = parts;
  const name = checkName(request.host, "host");
  const command: Command = { kind: "drain-host", name, reason: checkReason(request.reason) };
  await checkDrainLevel(replica, call);
  const { index, value, leftMs } = await commit(replica, request, call, command, "host-drained");
  const inForce = await whenMuxesHave(replica, index, leftMs());
  // The drain is committed, so the call must succeed even if this replica is behind and cannot count connections.
  const counting = onNewestState(replica, call, () => hostConnections(parts, { host: name }));
  const connections = await counting.catch(() => ({ answered: false, open: 0 }));
  return { index, changed: value.changed, inForce, connections };
};

export const undrainHost: OperatorHandlers["undrainHost"] = async ({ replica }, request, call) => {
  const command: Command = { kind: "undrain-host", name: checkName(request.host, "host") };
  await checkDrainLevel(replica, call);
  const { index, value, leftMs } = await commit(replica, request, call, command, "host-undrained");
  return { index, changed: value.changed, inForce: await whenMuxesHave(replica, index, leftMs()) };
};

export const switchPool: OperatorHandlers["switchPool"] = async ({ replica }, request, call) => {
  const { tenant, name } = refOf({ kind: "BackendPool", tenant: request.tenant, name: request.name }, "pool");
  const dip = request.dip === "" ? null : parseIpAddress(request.dip);
  if (dip === null && request.dip !== "")
    throw new AnantaError("INVALID_ARGUMENT", "dip: name the address of a member, as in 10.1.0.4");
  const { state } = replica;
  // After a restore, a host that has not reconnected yet may declare a later term, which would undo the switch.
  const ref = { kind: "BackendPool", tenant, name } as const;
  const pool = state.object(ref);
  const wait = pool !== null && isPool(pool) ? restoreWaitText(state, pool.poolId) : null;
  if (wait !== null) throw new AnantaError("FAILED_PRECONDITION", wait);
  const command: Command = {
    kind: "switch-pool",
    tenant,
    name,
    dip,
    ...(dip !== null && request.port > 0 && { port: request.port }),
  };
  const { index, value, leftMs } = await commit(replica, request, call, command, "pool-switched");
  const serves = async (): Promise<boolean> => {
    await replica.whenApplied(index, leftMs());
    while (isTakingOver(state, ref, value.epoch))
      await replica.whenApplied((state.appliedIndex + 1) as LogIndex, leftMs());
    if (pool !== null && isPool(pool) && pool.spec.commands) await sleep(replica.env.clock, HOST_REPORT_MS);
    const [item] = state.muxItemsOf(ref);
    const isStillActive =
      item?.kind === "pool" && item.active?.epoch === value.epoch && servingMembers(item).length > 0;
    return isStillActive && whenMuxesHave(replica, state.appliedIndex, leftMs());
  };
  const inForce = await serves().catch(() => false);
  return { index, changed: value.changed, dip: value.dip, epoch: value.epoch, inForce };
};

/** True while the member of this epoch waits for its predecessor, or for its `promote` and the check after it. */
function isTakingOver(state: ReplicaView["state"], ref: ObjectRef, epoch: number): boolean {
  const pool = state.object(ref);
  const active = pool !== null && isPool(pool) ? state.activeMember(pool.poolId) : null;
  if (pool === null || !isPool(pool) || active?.epoch !== epoch) return false;
  if (active.handover !== undefined) return true;
  if (!pool.spec.commands?.promote) return false;
  const hasRun = state.lastRun(pool.poolId, active.dipId)?.epoch === epoch;
  return !hasRun || state.memberHealth(pool.poolId, active.dipId)?.verdict === "pending";
}

async function checkDrainLevel(replica: ReplicaView, call: CallContext): Promise<void> {
  const { state } = replica;
  // This replica may not have applied the latest feature level yet.
  if (!state.has("hostDrain")) await readPoint(replica, false, budget(call));
  if (!state.has("hostDrain")) needsLevel("host drain", LEVEL_OF.hostDrain, state.featureLevel);
}

function checkReason(text: string | null | undefined): string {
  const reason = (text ?? "").trim();
  if (reason !== "" && reason.length <= REASON_MAX) return reason;
  throw new AnantaError("INVALID_ARGUMENT", `reason: ${reason.length} characters; say why, in 1 to ${REASON_MAX}`);
}
