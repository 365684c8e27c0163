/**
 * Number of SNAT ports with a live flow, and of ports that are only on hold, for each DIP and VIP. A port serves
 * several destinations, so ports are counted, not flows. The walk over 131,072 flows takes about 1 ms.
 */
import { RANGE_PORTS } from "../../../lib/dataplane/layouts.js";
import type { HostParts } from "../host-parts.js";
import { isOver } from "./reuse-terms.js";
import type { PortUse } from "./port-summaries.js";

export function portsInUse({
  nat,
  ports,
  mappings,
}: Pick<HostParts, "nat" | "ports" | "mappings">): readonly PortUse[] {
  // One byte per range record, with one bit per port.
  const live = new Uint8Array(ports.rangeCapacity);
  const closed = new Uint8Array(ports.rangeCapacity);
  const open = new Uint32Array(nat.baseFlows);
  mappings.countUses(open);
  for (let entry = 0; entry < nat.end; entry++) {
    if (!nat.isLive(entry) || !nat.hasPort(entry)) continue;
    if (!nat.sharesPort(entry) && !isOver(nat, entry)) open[nat.use[entry]!]!++;
    const bits = nat.isClosed(entry) ? closed : live;
    bits[nat.range[entry]!]! |= 1 << (nat.vipPort(entry) & (RANGE_PORTS - 1));
  }
  return ports.summaries.countUse(live, closed, open);
}
