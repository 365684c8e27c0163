/** Finds members of pools by address, so that work for each of thousands of members is not quadratic. */
import type { IpAddress } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import type { BackendPoolSpec, PoolMember } from "../../lib/objects/backend-pool.js";
import type { Dip, PoolObject } from "./objects.js";
import { versionsOf } from "./vip-map.js";

/** Maximum number of members that are searched. An index of so few would cost more memory than it saves time. */
const SEARCHED_MAX = 128;

/** Specs are never modified. Their indexes are forgotten with them. */
const indexes = new WeakMap<BackendPoolSpec, ReadonlyMap<IpAddress, PoolMember>>();

/** True if the member means this machine, and not another one that has or had its address. */
export const isMeant = ({ identity }: PoolMember, dip: Dip): boolean =>
  identity === undefined || identity === dip.identity;

/** Member that stands for the DIP. */
export function memberOf(spec: BackendPoolSpec, dip: Dip): PoolMember | undefined {
  const member = memberAt(spec, dip.address);
  return member !== undefined && isMeant(member, dip) ? member : undefined;
}

function memberAt(spec: BackendPoolSpec, address: IpAddress): PoolMember | undefined {
  if (spec.members.length <= SEARCHED_MAX) return spec.members.find(({ dip }) => dip === address);
  let index = indexes.get(spec);
  if (index === undefined) indexes.set(spec, (index = new Map(spec.members.map((member) => [member.dip, member]))));
  return index.get(address);
}

/** Addresses whose members differ among the versions of the two objects; null: something else differs, too. */
export function changedMembers(before: PoolObject, after: PoolObject): ReadonlySet<IpAddress> | null {
  if (before.active === null || before.deleting !== after.deleting) return null;
  const { spec } = after;
  const changed = new Set<IpAddress>();
  for (const other of new Set([...versionsOf(before), ...versionsOf(after)])) {
    if (other === spec) continue;
    if (!isEqual({ ...other, members: [] }, { ...spec, members: [] })) return null;
    for (const member of other.members) if (!isEqual(member, memberAt(spec, member.dip))) changed.add(member.dip);
    for (const { dip } of spec.members) if (memberAt(other, dip) === undefined) changed.add(dip);
  }
  return changed;
}
