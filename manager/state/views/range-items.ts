/** Owned port ranges as items of the MUX view and of a host's view. */
import type { DipId, VipId } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import type { MuxItem } from "../../../lib/dataplane/mux-items.js";
import type { PortSpace } from "../snat/port-space.js";

export function rangeItems(vipId: VipId, space: PortSpace): readonly MuxItem[] {
  const items: MuxItem[] = [];
  const { protocol } = space;
  space.visitAllOwned((range, count, dipId) => {
    for (let at = range; at < range + count; at++) items.push({ kind: "snat", vipId, protocol, range: at, dipId });
  });
  return items;
}

export function rangesOfDip(vipId: VipId, space: PortSpace, dipId: DipId): readonly HostItem[] {
  const items: HostItem[] = [];
  const { vip, protocol } = space;
  space.visitOwned(dipId, (first, count) => {
    for (let range = first; range < first + count; range++)
      items.push({ kind: "range", vipId, vip, protocol, range, dipId });
  });
  return items;
}
