/**
 * Checks the number of endpoints of hosts, whose tables have a fixed size. The leader makes this check before a change
 * enters the log, and `--dry-run` makes it. The log itself does not: replicas of older builds would decide otherwise.
 * Only requests that add endpoints to a full host are refused.
 */
import type { HostId, IpAddress } from "../../../lib/core/brands.js";
import { groupBy } from "../../../lib/core/group-by.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import type { Drain } from "../drain-table.js";
import { agentlessMembers, type BackendPoolSpec } from "../../../lib/objects/backend-pool.js";
import type { VipSpec } from "../../../lib/objects/vip.js";
import { chosenHosts } from "../carriers.js";
import { memberDip, memberOf } from "../pool-members.js";
import type { State } from "../state.js";
import { endpointsByPool, endpointsOf } from "../views/endpoint-counts.js";
import { isPool, isVip } from "../vip-map.js";
import { type CheckedObject, ObjectRequest } from "./object-request.js";
import type { ApplyContext, Refusal } from "./outcome.js";
import { Problems } from "./problems.js";

export const HOST_ENDPOINTS_MAX = 131_072;

/** Change of a pool's members, and of the endpoints that each of them has. */
interface PoolChange {
  readonly tenant: string;
  readonly name: string;
  /** New spec of the pool; null: the request does not change the pool. */
  wanted: BackendPoolSpec | null;
  /** Endpoints that each member gets in addition, for rules and for inbound NAT. */
  rules: number;
  nat: number;
  last: CheckedObject;
}

/** Returns the refusal of a request that is valid otherwise, or null. `most`: maximum number of endpoints of a host. */
export function checkHostEndpoints(
  context: ApplyContext,
  objects: readonly ApplyObject[],
  most = HOST_ENDPOINTS_MAX,
): Refusal | null {
  const { state } = context;
  const problems = new Problems();
  const request = new ObjectRequest(state, objects, problems);
  if (problems.any) return null; // applying the command reports these problems
  const added = new Map<HostId, number>();
  const causes = new Map<HostId, CheckedObject>();
  for (const change of changedPools(request)) {
    const add = (host: HostId | null | undefined, count: number): void => {
      if (!host || count === 0) return;
      added.set(host, (added.get(host) ?? 0) + count);
      if (count > 0) causes.set(host, change.last);
    };
    for (const [address, count] of addedByMember(state, change))
      add(state.dips.find(change.tenant, address)?.hostId, count);
    for (const [host, count] of addedByCarrier(state, change)) add(host, count);
  }
  for (const [host, cause] of causes) {
    const more = added.get(host) ?? 0;
    const count = state.projection.endpoints.ofHost(host) + more;
    if (more <= 0 || count <= most) continue;
    const { name } = state.hosts.must(host);
    const path = cause.request.ref.kind === "Vip" ? "spec.rules" : "spec.members";
    const what = `host ${name} would have ${count} endpoints, one for each rule and machine; a host takes at most ${most}`;
    request.add(cause, "FAILED_PRECONDITION", path, what);
    return problems.refusal(context);
  }
  return null;
}

function changedPools(request: ObjectRequest): Iterable<PoolChange> {
  const changes = new Map<string, PoolChange>();
  const changeOf = (tenant: string, name: string, last: CheckedObject): PoolChange => {
    const key = `${tenant}/${name}`;
    const change = changes.getOrInsertComputed(key, () => ({ tenant, name, wanted: null, rules: 0, nat: 0, last }));
    change.last = last;
    return change;
  };
  const add = (vip: VipSpec, sign: 1 | -1, object: CheckedObject): void => {
    for (const [pool, { rules, nat }] of endpointsByPool(vip)) {
      const change = changeOf(object.request.ref.tenant, pool, object);
      change.rules += sign * rules;
      change.nat += sign * nat;
    }
  };
  for (const object of request.checked) {
    if (!object.isChanged) continue;
    const { before } = object;
    const { ref, object: wanted } = object.request;
    if (wanted.kind === "BackendPool") changeOf(ref.tenant, ref.name, object).wanted = wanted.spec;
    if (wanted.kind !== "Vip") continue;
    add(wanted.spec, 1, object);
    if (before !== null && isVip(before) && !before.deleting) add(before.spec, -1, object);
  }
  return changes.values();
}

/** Endpoints that each present or future carrier of the pool gets in addition. Former carriers keep theirs. */
function* addedByCarrier(state: State, { tenant, name, wanted, rules }: PoolChange): Iterable<[HostId, number]> {
  const pool = state.objects.pool(tenant, name);
  const spec = wanted ?? pool?.spec;
  if (spec === undefined || agentlessMembers(spec).length === 0) return;
  const users = pool === null ? [] : state.objects.usersOf(pool.poolId);
  const has = users.reduce((sum, vip) => sum + endpointsOf(vip, name).rules, 0);
  const chosen = chosenHosts(state, tenant, spec).map(({ hostId }) => hostId);
  for (const member of agentlessMembers(spec)) {
    const backend = state.dips.find(tenant, member.dip);
    const carriers = (backend && pool ? memberDip(pool.poolId, member, backend) : backend)?.carriers;
    for (const host of new Set([...chosen, ...(carriers?.keys() ?? [])])) {
      const carrier = carriers?.get(host);
      yield [host, pool && carrier && memberOf(pool, pool.spec, carrier) ? rules : has + rules];
    }
  }
}

/** Endpoints that each present, former or future member of the pool gets in addition. */
function* addedByMember(state: State, { tenant, name, wanted, ...more }: PoolChange): Iterable<[IpAddress, number]> {
  const stored = state.objects.get({ kind: "BackendPool", tenant, name });
  const pool = stored !== null && isPool(stored) ? stored : null;
  const has = { rules: 0, nat: 0 };
  for (const vip of pool === null ? [] : state.objects.usersOf(pool.poolId)) {
    const { rules, nat } = endpointsOf(vip, name);
    has.rules += rules;
    has.nat += nat;
  }
  const drains = pool === null ? [] : state.drains.ofPool(pool.poolId);
  const addressesOf = (some: readonly Drain[]) => some.map(({ dipId }) => state.dips.must(dipId).address);
  const members = new Set(pool?.spec.members.map(({ dip }) => dip));
  const left = new Set(addressesOf(drains.filter(({ leftPort }) => leftPort !== null)));
  const next = wanted === null ? members : new Set(wanted.members.map(({ dip }) => dip));
  // Members that drain keep the endpoints of rules. An ended drain stays for a while, whatever the pool's timeout is.
  const mayDrain = ((wanted ?? pool?.spec)?.drainTimeoutSeconds ?? 0) > 0;
  const draining = mayDrain
    ? new Set([...members, ...left])
    : new Set(addressesOf(drains.filter(({ isOver }) => isOver)));
  const [old, coming] = [pool?.spec, wanted ?? pool?.spec].map((spec) =>
    groupBy(spec?.members ?? [], ({ dip }) => dip),
  );
  for (const dip of new Set([...members, ...left, ...next])) {
    const before = members.has(dip)
      ? has.rules * (old?.get(dip)?.length ?? 1) + has.nat
      : left.has(dip)
        ? has.rules
        : 0;
    const rules = next.has(dip) || draining.has(dip) ? (has.rules + more.rules) * (coming?.get(dip)?.length ?? 1) : 0;
    yield [dip, rules + (next.has(dip) ? has.nat + more.nat : 0) - before];
  }
}
