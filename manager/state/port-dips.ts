/**
 * Gives each of a pool's members at one address a DIP of its own, a *port DIP*. Health, drains, weights and terms are
 * kept by DIP, so such members need nothing else. To MUXes and hosts they are DIPs that share a locator.
 *
 * (D1) A member has a port DIP exactly if `DipTable` has one for its pool, address and port. A member that uses the
 *      backend's own DIP keeps it when others join at its address. The others keep their port DIPs when it leaves.
 * (D2) A port DIP has the host, locator and identity of its backend. SNAT and inbound NAT use the backend's DIP.
 * (D3) A port DIP stays after its member has left, because open connections go on. It is evicted only at the limit.
 */
import type { BackendPoolSpec, PoolMember } from "../../lib/objects/backend-pool.js";
import { sharedAddresses } from "../../lib/objects/member-names.js";
import type { DipRecord } from "./dip-table.js";
import type { PoolObject } from "./objects.js";
import { memberDip } from "./pool-members.js";
import type { State } from "./state.js";

/** Maximum number of port DIPs in use. The table of each host has room for all of them beside its backends. */
export const PORT_DIPS_MAX = 1_024;

/** Members whose address another member has, too. */
export function sharingMembers({ members }: BackendPoolSpec): readonly PoolMember[] {
  const shared = sharedAddresses(members);
  return shared.size === 0 ? [] : members.filter(({ dip }) => shared.has(dip));
}

/** Members of `spec` that would need a new port DIP if `spec` replaced the stored pool (D1). */
export function withoutPortDip(state: State, stored: PoolObject | null, spec: BackendPoolSpec): readonly PoolMember[] {
  return sharingMembers(spec).filter((member) => {
    const backend = stored && state.dips.find(stored.ref.tenant, member.dip);
    if (stored === null || backend === null) return true;
    const isInUse = stored.active?.members.some(({ dip, port }) => dip === member.dip && port === member.port) === true;
    const isDraining = state.drains.get(stored.poolId, backend.dipId)?.leftPort === member.port;
    return !isInUse && !isDraining && memberDip(stored.poolId, member, backend) === backend;
  });
}

/** Port DIPs that the members of `spec` have already. */
export function portDipsOf({ dips }: State, stored: PoolObject | null, spec: BackendPoolSpec): readonly DipRecord[] {
  if (stored === null) return [];
  const backends = spec.members.map(({ dip }) => dips.find(stored.ref.tenant, dip));
  const all = spec.members.flatMap((member, at) =>
    backends[at] ? memberDip(stored.poolId, member, backends[at]) : [],
  );
  return all.filter(({ portOf }) => portOf !== undefined);
}

export const isUsed = ({ drains, tables }: State, { dipId, pools }: DipRecord): boolean =>
  pools.size + [...tables.poolsOf(dipId), ...drains.poolsLeftBy(dipId)].length > 0;

/** Creates the port DIPs that a new spec needs. Must run before the DIPs of that spec's members are looked up. */
export function createPortDips(state: State, pool: PoolObject): void {
  const { dips, projection } = state;
  const fresh = withoutPortDip(state, pool, pool.spec);
  if (fresh.length === 0) return;
  if (dips.portDips().length + fresh.length > PORT_DIPS_MAX) {
    const needed = new Set(portDipsOf(state, pool, pool.spec));
    for (const unused of dips.portDips().filter((dip) => !needed.has(dip) && !isUsed(state, dip))) {
      dips.place(unused, null); // (D3)
      dips.markReplaced(unused);
      projection.dipChanged(unused.dipId);
    }
  }
  for (const { dip, port } of fresh)
    projection.dipChanged(dips.createPortDip(dips.getOrCreate(pool.ref.tenant, dip), pool.poolId, port).dipId);
}
