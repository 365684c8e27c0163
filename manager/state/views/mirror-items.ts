/** Rows of host views about mirror sessions. */
import type { DipId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import type { DipRecord, DipTable } from "../dip-table.js";
import type { VipMap } from "../vip-map.js";

interface MirrorSources {
  readonly objects: VipMap;
  readonly dips: DipTable;
}

/** Rows about the mirror sessions of a DIP. A session waits while no host runs the backend at its other end. */
export function mirrorItems(
  { objects, dips }: MirrorSources,
  { dipId, tenant, address }: DipRecord,
): readonly HostItem[] {
  const items: HostItem[] = [];
  for (const { ref, spec, deleting } of objects.sorted("MirrorSession")) {
    if (deleting || ref.tenant !== tenant || (spec.dip !== address && spec.target !== address)) continue;
    const isSource = spec.dip === address;
    const other = dips.find(tenant, isSource ? spec.target : spec.dip);
    if (other === null || other.locator === null) continue;
    if (!isSource) {
      items.push({ kind: "mirror-source", dipId, locator: other.locator });
      continue;
    }
    const { until, vni, packetBytes, packetsPerSecond } = spec;
    const target = { target: other.dipId, targetAddress: other.address, targetLocator: other.locator };
    items.push({ kind: "mirror", dipId, ...target, until, vni, packetBytes, packetsPerSecond });
  }
  return items;
}

/** DIPs at the other ends of the DIP's mirror sessions. */
export function mirrorPartners({ objects, dips }: MirrorSources, { tenant, address }: DipRecord): readonly DipId[] {
  const partners: DipId[] = [];
  for (const { ref, spec } of objects.sorted("MirrorSession")) {
    if (ref.tenant !== tenant || (spec.dip !== address && spec.target !== address)) continue;
    const partner = dips.find(tenant, spec.dip === address ? spec.target : spec.dip);
    if (partner !== null) partners.push(partner.dipId);
  }
  return partners;
}
