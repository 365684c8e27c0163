/** Finds members of pools by address, so that work for each of thousands of members is not quadratic. */
import type { IpAddress, PoolId } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { groupBy } from "../../lib/core/group-by.js";
import { agentlessMembers, type BackendPoolSpec, type PoolMember } from "../../lib/objects/backend-pool.js";
import { type DipRecord, type DipTable, portDipKey } from "./dip-table.js";
import type { Dip, PoolObject } from "./objects.js";
import { versionsOf } from "./vip-map.js";

/** Pools with at most this many members are searched linearly. An index of them is not worth its memory. */
const SEARCHED_MAX = 128;

/** Members by address, cached per spec. Specs are immutable, so an index never becomes stale. */
const indexes = new WeakMap<BackendPoolSpec, ReadonlyMap<IpAddress, readonly PoolMember[]>>();

/** True unless the member names the identity of another backend that has or had the same address. */
export const isMeant = ({ identity }: PoolMember, dip: Dip): boolean =>
  identity === undefined || identity === dip.identity;

/** The member's DIP: its port DIP if it has one (`port-dips.ts`), and else that of its backend. */
export const memberDip = (poolId: PoolId, { port }: PoolMember, backend: DipRecord): DipRecord =>
  backend.portDips?.get(portDipKey(poolId, port)) ?? backend;

/** The DIP of each member of one version of the pool. Their records must exist. */
export function memberDips(dips: DipTable, { poolId, ref }: PoolObject, spec: BackendPoolSpec): readonly DipRecord[] {
  // `mustAll` returns one record per member, so `at` is in range.
  return dips.mustAll(ref.tenant, spec.members).map((backend, at) => memberDip(poolId, spec.members[at]!, backend));
}

/** Member that the DIP belongs to, in one version of the pool. */
export function memberOf(pool: PoolObject, spec: BackendPoolSpec, dip: DipRecord): PoolMember | undefined {
  if (dip.member !== undefined) {
    const carried = memberOf(pool, spec, dip.member);
    return carried?.agentless === true ? carried : undefined;
  }
  const { poolId } = pool;
  const { portOf } = dip;
  const standsFor = (member: PoolMember): boolean =>
    portOf === undefined
      ? memberDip(poolId, member, dip) === dip
      : portOf.poolId === poolId && portOf.port === member.port;
  return membersAt(spec, dip.address).find((member) => isMeant(member, dip) && standsFor(member));
}

export const hasAgentless = (pool: PoolObject): boolean =>
  versionsOf(pool).some((spec) => agentlessMembers(spec).length > 0);

/** True if some member is on this backend, with whatever port. */
export const hasBackend = (spec: BackendPoolSpec, backend: Dip): boolean =>
  membersAt(spec, backend.address).some((member) => isMeant(member, backend));

function membersAt(spec: BackendPoolSpec, address: IpAddress): readonly PoolMember[] {
  if (spec.members.length <= SEARCHED_MAX) return spec.members.filter(({ dip }) => dip === address);
  return indexes.getOrInsertComputed(spec, () => groupBy(spec.members, ({ dip }) => dip)).get(address) ?? [];
}

/** Addresses whose members differ among the versions of `before` and `after`; null: other fields differ, too. */
export function changedMembers(before: PoolObject, after: PoolObject): ReadonlySet<IpAddress> | null {
  if (before.active === null || before.deleting !== after.deleting) return null;
  const { spec } = after;
  const changed = new Set<IpAddress>();
  for (const other of new Set([...versionsOf(before), ...versionsOf(after)])) {
    if (other === spec) continue;
    if (!isEqual({ ...other, members: [] }, { ...spec, members: [] })) return null;
    for (const { dip } of other.members) if (!isEqual(membersAt(other, dip), membersAt(spec, dip))) changed.add(dip);
    for (const { dip } of spec.members) if (membersAt(other, dip).length === 0) changed.add(dip);
  }
  return changed;
}
