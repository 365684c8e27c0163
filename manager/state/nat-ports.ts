/**
 * Assigns ports of inbound NAT: each member of a pool gets its own port on the VIP. A new member gets the lowest free
 * port and keeps it as long as it is a member, in the spec or in the configuration that MUXes use. A port that a user
 * has noted therefore never leads to another backend meanwhile.
 */
import type { IpAddress, Port } from "../../lib/core/brands.js";
import type { NatPort, VipObject } from "./objects.js";
import { portsIn } from "../../lib/core/ports.js";
import { versionsOf, type VipMap } from "./vip-map.js";

/**
 * Returns the assignments after a change of the VIP or of a pool that it names. A member without a free port is left
 * out.
 */
export function assignNatPorts(objects: VipMap, vip: VipObject): readonly NatPort[] {
  const assigned: NatPort[] = [];
  for (const nat of vip.spec.inboundNat.concat(vip.active?.inboundNat ?? [])) {
    if (assigned.some(({ rule }) => rule === nat.name)) continue;
    const pool = objects.pool(vip.ref.tenant, nat.pool);
    const members = new Set<IpAddress>(
      pool === null ? [] : versionsOf(pool).flatMap((spec) => spec.members.map(({ dip }) => dip)),
    );
    const { first, last } = portsIn(nat.ports);
    const kept = vip.natPorts.filter(
      ({ rule, dip, port }) => rule === nat.name && members.has(dip) && port >= first && port <= last,
    );
    const taken = new Set<number>(kept.map(({ port }) => port));
    const has = new Set(kept.map(({ dip }) => dip));
    let next = first;
    for (const dip of members) {
      if (has.has(dip)) continue;
      while (next <= last && taken.has(next)) next++;
      if (next > last) break;
      taken.add(next);
      kept.push({ rule: nat.name, dip, port: next as Port });
    }
    assigned.push(...kept.sort((a, b) => a.port - b.port));
  }
  return assigned;
}
