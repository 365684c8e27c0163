/**
 * Maximum numbers of objects in a site: the sizes of the tables of MUXes and Host Agents (lib/dataplane/layouts; a test
 * compares them). They are checked before an object is stored, because a full table would block all later changes at
 * its receiver. Rules have their own limit, which MUXes declare (`object-checks`).
 */
import { agentlessMembers, type BackendPoolSpec } from "../../../lib/objects/backend-pool.js";
import { memberName } from "../../../lib/objects/member-names.js";
import { objectKey } from "../../../lib/objects/kinds.js";
import type { State } from "../state.js";
import { isInternalVip, isPool, isVip, membersToHold } from "../vip-map.js";
import type { CheckedObject, ObjectRequest } from "./object-request.js";
import { withoutPortDip } from "../port-dips.js";

/** Number of rule ports that a MUX with default settings holds. It is the limit until the first MUX has joined. */
export const RULES_DEFAULT_MAX = 65_536;
export const DIPS_MAX = 131_072;
export const VIPS_MAX = 32_768;
export const POOLS_MAX = 32_768;
/** Members of all pools together. A DIP counts in each of its pools. */
export const MEMBERS_MAX = 131_072;
/** Agentless members of all pools together. One host can carry them all. */
export const AGENTLESS_MAX = 1_024;
/** Carrier DIPs of one member, including those on former carriers, which stay for their open connections. */
export const CARRIER_DIPS_PER_MEMBER = 16;
/** Every agent has all internal VIPs, in one table of 256 prefixes together with the address spaces of its tenants. */
export const INTERNAL_VIPS_MAX = 128;

/**
 * Returns the number of DIPs that there would be with `added` more, if it exceeds the maximum, and null otherwise. DIPs
 * that no pool names and no host runs do not count.
 */
export function tooManyDips(state: State, added: number): number | null {
  // Counting takes longer than the rest of a change. It is needed only in a site that is nearly full.
  if (state.dips.size + added <= DIPS_MAX) return null;
  const dips = dipsInUse(state) + added;
  return dips > DIPS_MAX ? dips : null;
}

/** Number of DIPs that a host runs or a pool names. O(all DIPs). */
function dipsInUse(state: State): number {
  return state.dips.all().reduce((count, dip) => count + Number(dip.hostId !== null || dip.pools.size > 0), 0);
}

export function checkLimits(request: ObjectRequest): void {
  checkCounts(request);
  checkDips(request);
  checkMembers(request);
  checkInternal(request);
}

function checkCounts(request: ObjectRequest): void {
  let { vipCount, poolCount } = request.state.objects;
  for (const object of request.requested.values()) {
    if (object.before !== null) continue;
    const { kind } = object.request.object;
    if (kind === "Vip" && ++vipCount > VIPS_MAX)
      request.add(object, "FAILED_PRECONDITION", "metadata.name", `a site holds at most ${VIPS_MAX} VIPs`);
    if (kind === "BackendPool" && ++poolCount > POOLS_MAX)
      request.add(object, "FAILED_PRECONDITION", "metadata.name", `a site holds at most ${POOLS_MAX} BackendPools`);
  }
}

function checkDips(request: ObjectRequest): void {
  const { state } = request;
  const newDips = new Set<string>();
  let last: CheckedObject | null = null;
  for (const { object, spec } of changedPools(request)) {
    const { tenant } = object.request.ref;
    const { before } = object;
    for (const member of withoutPortDip(state, before !== null && isPool(before) ? before : null, spec)) {
      newDips.add(`${objectKey(object.request.ref)}/${memberName(member)}`);
      last = object;
    }
    for (const { dip } of spec.members) {
      const known = state.dips.find(tenant, dip);
      if (known !== null && (known.hostId !== null || known.pools.size > 0)) continue;
      newDips.add(`${tenant}/${dip}`);
      last = object;
    }
  }
  if (last === null) return;
  const dips = tooManyDips(state, newDips.size);
  if (dips === null) return;
  const what = `there would be ${dips} DIPs; a site holds at most ${DIPS_MAX}`;
  request.add(last, "FAILED_PRECONDITION", "spec.members", what);
}

/** Checks the number of members. Only requests that add members are refused. */
function checkMembers(request: ObjectRequest): void {
  let members = request.state.objects.memberCount + request.state.drains.leftCount;
  let last: CheckedObject | null = null;
  for (const { object, spec } of changedPools(request)) {
    const { before } = object;
    const stored = before !== null && isPool(before) ? before : null;
    const held = stored === null ? 0 : membersToHold(stored);
    const added = membersToHold({ spec, active: stored?.active ?? null }) - held;
    members += added;
    if (added > 0 || agentlessMembers(spec).length > (stored ? agentlessMembers(stored.spec).length : 0)) last = object;
  }
  // MUXes hold a row for each carrier DIP, also while its member is being removed or drains.
  const { dips, drains } = request.state;
  let carried = agentlessAfter(request);
  for (const { dipId, pools } of new Set(dips.carriers().map(({ member }) => member!)))
    carried += pools.size + [...drains.poolsLeftBy(dipId)].length;
  members += carried * CARRIER_DIPS_PER_MEMBER;
  if (last === null || members <= MEMBERS_MAX) return;
  const what = `there would be ${members} members in all pools; a site holds at most ${MEMBERS_MAX}`;
  request.add(last, "FAILED_PRECONDITION", "spec.members", what);
}

/** Number of agentless members in the specs of all pools after the request. */
export function agentlessAfter(request: ObjectRequest): number {
  const { agentlessPools, objects } = request.state;
  const stored = [...agentlessPools].flatMap((id) => objects.poolById(id) ?? []);
  const specs = new Map(stored.map(({ ref, spec }) => [objectKey(ref), spec]));
  for (const { object, spec } of changedPools(request)) specs.set(objectKey(object.request.ref), spec);
  return [...specs.values()].reduce((sum, spec) => sum + agentlessMembers(spec).length, 0);
}

function* changedPools(request: ObjectRequest): Iterable<{ object: CheckedObject; spec: BackendPoolSpec }> {
  for (const object of request.requested.values()) {
    const wanted = object.request.object;
    if (wanted.kind === "BackendPool" && object.isChanged) yield { object, spec: wanted.spec };
  }
}

function checkInternal(request: ObjectRequest): void {
  let last: CheckedObject | null = null;
  let added = 0;
  for (const object of request.requested.values()) {
    const { before, request: wanted } = object;
    if (wanted.object.kind !== "Vip" || wanted.object.spec.scope !== "internal" || !object.isChanged) continue;
    if (before !== null && isVip(before) && isInternalVip(before)) continue;
    added++;
    last = object;
  }
  if (last === null) return;
  const internal = added + request.state.objects.internalVips().length;
  if (internal <= INTERNAL_VIPS_MAX) return;
  const what = `there would be ${internal} internal VIPs; a site holds at most ${INTERNAL_VIPS_MAX}`;
  request.add(last, "FAILED_PRECONDITION", "spec.scope", what);
}
