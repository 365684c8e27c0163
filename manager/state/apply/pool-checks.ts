/** Validates a BackendPool; see `object-checks`. */
import { type AddressFamily, familyOf } from "../../../lib/core/address.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import {
  type BackendPoolSpec,
  FIXED_MEMBERS_MAX,
  POOL_MEMBERS_MAX,
  type PoolMember,
} from "../../../lib/objects/backend-pool.js";
import { objectKey } from "../../../lib/objects/kinds.js";
import { memberName } from "../../../lib/objects/member-names.js";
import { isUsed, PORT_DIPS_MAX, portDipsOf, withoutPortDip } from "../port-dips.js";
import { isPool } from "../vip-map.js";
import { type CheckedObject, type ObjectRequest, displayName, isInteger } from "./object-request.js";
import { leavingCount } from "./drains.js";
import { checkGroupNames } from "./tenant-checks.js";

const WEIGHT_MAX = 1000;
const DRAIN_TIMEOUT_SECONDS_MAX = 3_600;

export function checkPool(request: ObjectRequest, object: CheckedObject, spec: BackendPoolSpec): void {
  const { before } = object;
  const mayGrow = request.state.has("growingPools");
  const most = mayGrow ? POOL_MEMBERS_MAX : FIXED_MEMBERS_MAX;
  if (!isInteger(spec.maxMembers, 1, most)) {
    request.add(object, "INVALID_ARGUMENT", "spec.maxMembers", `maxMembers is 1 to ${most}, not ${spec.maxMembers}`);
  } else if (!mayGrow && before !== null && isPool(before) && before.spec.maxMembers !== spec.maxMembers) {
    const what = `maxMembers is fixed at creation (${before.spec.maxMembers}): another value would move most flows to other DIPs`;
    request.add(object, "FAILED_PRECONDITION", "spec.maxMembers", what);
  }
  const limit = mayGrow ? most : spec.maxMembers;
  if (spec.members.length > limit) {
    request.add(
      object,
      "INVALID_ARGUMENT",
      "spec.members",
      `${spec.members.length} members exceed maxMembers ${limit}`,
    );
  }
  if (!isInteger(spec.drainTimeoutSeconds, 0, DRAIN_TIMEOUT_SECONDS_MAX)) {
    const what = `a drain timeout is 0 to ${DRAIN_TIMEOUT_SECONDS_MAX} seconds, not ${spec.drainTimeoutSeconds}`;
    request.add(object, "INVALID_ARGUMENT", "spec.drainTimeoutSeconds", what);
  }
  const leaving = before !== null && isPool(before) ? leavingCount(request.state, before, spec) : 0;
  if (leaving > most) {
    const what = `${leaving} former members would drain at a time, more than ${most}; wait until some are done, or lower drainTimeoutSeconds`;
    request.add(object, "FAILED_PRECONDITION", "spec.members", what);
  }
  if (!isInteger(spec.failoverPercent, 0, 100))
    request.add(object, "INVALID_ARGUMENT", "spec.failoverPercent", `a share is 0 to 100, not ${spec.failoverPercent}`);
  checkGroupNames(request, object, spec.securityGroups);
  checkPortDips(request, object, spec);
  const seen = new Map<string, number>();
  spec.members.forEach((member, at) => checkMember(request, object, member, at, seen));
  const family = oneFamily(spec);
  const vips = before !== null && isPool(before) ? request.state.objects.usersOf(before.poolId) : [];
  for (const vip of vips) {
    // A VIP that the request changes as well is checked by `checkVip`.
    if (
      family === null ||
      family === familyOf(vip.spec.address) ||
      request.requested.get(objectKey(vip.ref))?.isChanged === true
    )
      continue;
    request.add(
      object,
      "INVALID_ARGUMENT",
      "spec.members",
      `${displayName(vip.ref)} uses it, and VIP and DIPs are of one address family`,
    );
  }
}

/** Counts the port DIPs that are in use, and those that all pools of the request would add. */
function checkPortDips(request: ObjectRequest, object: CheckedObject, spec: BackendPoolSpec): void {
  const { state } = request;
  const storedOf = ({ before }: CheckedObject) => (before !== null && isPool(before) ? before : null);
  if (withoutPortDip(state, storedOf(object), spec).length === 0) return;
  const kept = new Set(state.dips.portDips().filter((dip) => isUsed(state, dip)));
  let count = 0;
  for (const other of request.checked) {
    const wanted = other.request.object;
    if (wanted.kind !== "BackendPool") continue;
    count += withoutPortDip(state, storedOf(other), wanted.spec).length;
    for (const dip of portDipsOf(state, storedOf(other), wanted.spec)) kept.add(dip);
  }
  count += kept.size;
  if (count <= PORT_DIPS_MAX) return;
  const what = `${count} present and former members would share their addresses; a site holds at most ${PORT_DIPS_MAX}`;
  request.add(object, "FAILED_PRECONDITION", "spec.members", what);
}

function checkMember(
  request: ObjectRequest,
  object: CheckedObject,
  member: PoolMember,
  at: number,
  seen: Map<string, number>,
): void {
  const path = `spec.members[${at}]`;
  const name = request.state.has("portDips") ? memberName(member) : member.dip;
  const twin = seen.get(name);
  if (twin !== undefined)
    request.add(object, "INVALID_ARGUMENT", `${path}.dip`, `DIP ${name} is listed twice, as members ${twin} and ${at}`);
  seen.set(name, at);
  if (!isInteger(member.port, 0, 65_535))
    request.add(object, "INVALID_ARGUMENT", `${path}.port`, `a port is 0 to 65535, not ${member.port}`);
  if (!isInteger(member.weight, 0, WEIGHT_MAX)) {
    request.add(object, "INVALID_ARGUMENT", `${path}.weight`, `a weight is 0 to ${WEIGHT_MAX}, not ${member.weight}`);
  }
  const vip = request.state.objects.vipAt(member.dip)?.ref ?? request.addresses.get(member.dip)?.request.ref;
  if (vip !== undefined)
    request.add(object, "FAILED_PRECONDITION", `${path}.dip`, `${member.dip} is the address of ${displayName(vip)}`);
}

/** Address family of the members, or of the first one if they differ; null without members. */
const oneFamily = (spec: BackendPoolSpec): AddressFamily | null => {
  const first = spec.members[0];
  return first === undefined ? null : familyOf(first.dip);
};

const firstOfFamily = new WeakMap<BackendPoolSpec, ReadonlyMap<AddressFamily, IpAddress>>();

/** First member of another family, or null. Cached, because it is needed for every rule that names the pool. */
export function memberOfOtherFamily(spec: BackendPoolSpec, family: AddressFamily): IpAddress | null {
  const find = () => new Map([...spec.members].reverse().map(({ dip }) => [familyOf(dip), dip]));
  const first = firstOfFamily.getOrInsertComputed(spec, find);
  return first.values().find((dip) => familyOf(dip) !== family) ?? null;
}
