/** Validates agentless members, together with their tenants and the VIPs that use them; see `object-checks`. */
import { agentlessMembers, type BackendPoolSpec } from "../../../lib/objects/backend-pool.js";
import { objectKey } from "../../../lib/objects/kinds.js";
import type { VipSpec } from "../../../lib/objects/vip.js";
import { addressRefusal, networkRefusal, serverAddresses, sharingRefusal } from "../agentless-addresses.js";
import { isPool, poolNames } from "../vip-map.js";
import { agentlessAfter, AGENTLESS_MAX } from "./limits.js";
import { type CheckedObject, displayName, type ObjectRequest } from "./object-request.js";
import { tenantOf } from "./tenant-checks.js";

export function checkAgentless(request: ObjectRequest): void {
  for (const object of request.requested.values()) {
    const { object: wanted } = object.request;
    if (!object.isChanged) continue;
    if (wanted.kind === "BackendPool" && agentlessMembers(wanted.spec).length > 0) {
      checkMembers(request, object, wanted.spec);
      checkUses(request, object, wanted.spec);
    } else if (wanted.kind === "Vip") checkPoolsOf(request, object, wanted.spec);
    else if (wanted.kind === "Tenant") checkStoredPools(request, object);
  }
}

function checkMembers(request: ObjectRequest, object: CheckedObject, spec: BackendPoolSpec): void {
  const { tenant } = object.request.ref;
  const had = object.before !== null && isPool(object.before) ? agentlessMembers(object.before.spec) : [];
  const known = new Set(had.map(({ dip }) => dip));
  const { state } = request;
  const [allowed, servers] = [tenantOf(request, tenant), serverAddresses(state)];
  spec.members.forEach(({ dip, agentless, identity }, at) => {
    if (agentless !== true) return;
    // A stored member that has become a server's address has no carriers, and does not block changes of the others.
    const refusal =
      networkRefusal(tenant, allowed, dip) ??
      (known.has(dip)
        ? null
        : (sharingRefusal(state, tenant, dip) ?? addressRefusal(state, tenant, dip, servers, allowed)));
    if (refusal !== null) request.add(object, "FAILED_PRECONDITION", `spec.members[${at}].dip`, refusal);
    if (identity === undefined) return;
    const what = "only an agent knows the identity of a backend; leave out identity or agentless";
    request.add(object, "INVALID_ARGUMENT", `spec.members[${at}].identity`, what);
  });
  const count = agentlessMembers(spec).length > had.length ? agentlessAfter(request) : 0;
  if (count <= AGENTLESS_MAX) return;
  const what = `there would be ${count} agentless members in all pools; a site holds at most ${AGENTLESS_MAX}`;
  request.add(object, "FAILED_PRECONDITION", "spec.members", what);
}

function checkUses(request: ObjectRequest, object: CheckedObject, spec: BackendPoolSpec): void {
  const refuse = (path: string, what: string): void => request.add(object, "FAILED_PRECONDITION", path, what);
  const needsAgent = (path: string, what: string): void => refuse(path, `${what}, and agentless members have none`);
  if (spec.singleActive === "fenced") needsAgent("spec.singleActive", "fenced needs the lease of one agent");
  if (spec.commands !== undefined) needsAgent("spec.commands", "commands are run by a member's agent");
  if (spec.probe?.protocol === "command") needsAgent("spec.probe", "a command check is run by a member's agent");
  const { before } = object;
  for (const vip of before !== null && isPool(before) ? request.state.objects.usersOf(before.poolId) : []) {
    if (vip.deleting || request.requested.get(objectKey(vip.ref))?.isChanged === true) continue;
    const [, use] = useOfAgents(vip.spec, object.request.ref.name) ?? [];
    if (use !== undefined) needsAgent("spec.members", `${displayName(vip.ref)} has ${use}, which needs an agent`);
  }
}

function checkPoolsOf(request: ObjectRequest, object: CheckedObject, spec: VipSpec): void {
  const { tenant } = object.request.ref;
  for (const name of poolNames(spec)) {
    const wanted = request.requested.get(objectKey({ kind: "BackendPool", tenant, name }))?.request.object;
    const pool = wanted?.kind === "BackendPool" ? wanted.spec : request.state.objects.pool(tenant, name)?.spec;
    const found = pool !== undefined && agentlessMembers(pool).length > 0 ? useOfAgents(spec, name) : null;
    if (found === null) continue;
    const what = `${found[1]} needs an agent on each backend, and pool "${name}" has agentless members`;
    request.add(object, "FAILED_PRECONDITION", found[0], what);
  }
}

/** Returns the first field of the VIP that only members with an agent can serve, or null. */
function useOfAgents({ rules, outbound, inboundNat }: VipSpec, name: string): [path: string, field: string] | null {
  for (const field of ["floatingIp", "sendFirst"] as const) {
    const at = rules.findIndex((rule) => rule.pool === name && rule[field]);
    if (at >= 0) return [`spec.rules[${at}].${field}`, field];
  }
  if (outbound?.pools.includes(name) === true) return ["spec.outbound.pools", "outbound"];
  return inboundNat.some(({ pool }) => pool === name) ? ["spec.inboundNat", "inboundNat"] : null;
}

/** Checks that stored members lie in the tenant's new `agentlessNetworks`. `checkMembers` covers changed pools. */
function checkStoredPools(request: ObjectRequest, object: CheckedObject): void {
  const { name } = object.request.ref;
  const allowed = tenantOf(request, name);
  for (const pool of request.state.objects.list("BackendPool", name)) {
    if (pool.deleting || request.requested.get(objectKey(pool.ref))?.isChanged === true) continue;
    const stranger = agentlessMembers(pool.spec).find(({ dip }) => networkRefusal(name, allowed, dip) !== null);
    if (stranger === undefined) continue;
    const what = `agentless member ${stranger.dip} of ${displayName(pool.ref)} would lie in none of them; remove it first`;
    request.add(object, "FAILED_PRECONDITION", "spec.agentlessNetworks", what);
  }
}
