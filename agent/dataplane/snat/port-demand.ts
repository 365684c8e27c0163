/**
 * Computes how many SNAT ports new flows need. It counts only VIPs that new flows may use. After a change of
 * `outbound`, a DIP may own many ports of a VIP that no longer serves it. These ports keep their open flows, and are
 * released once they are idle.
 */
import type { VipId } from "../../../lib/core/brands.js";
import { groupId } from "../../../lib/core/destinations.js";
import type { PortProtocol } from "../../../lib/dataplane/mux-items.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import type { OutboundVip } from "../tables/outbound-vips.js";
import type { HostTables } from "../tables/tables.js";
import type { HeldPackets } from "./held-packets.js";
import type { PortDemand } from "./port-summaries.js";
import type { RangeRef, SnatPorts } from "./snat-ports.js";

const PROTOCOLS: readonly PortProtocol[] = [PROTOCOL_TCP, PROTOCOL_UDP];

/**
 * Time in ms after which an idle range is released if its VIP no longer serves its DIP. Until then the change can be
 * undone without new requests.
 */
const UNUSED_MS = 60_000;

/** Demand for ports, from which the agent's control plane computes its requests. */
export interface SnatDemand extends Readonly<PortDemand> {
  /** Number of flows whose first packet waits for a port. */
  readonly waiting: number;
  readonly groupId: number;
  /** VIPs of the DIP's other groups. */
  readonly otherVips: readonly VipId[];
}

export interface DemandParts {
  readonly tables: HostTables;
  readonly ports: SnatPorts;
  readonly held: HeldPackets;
}

/** Index of the VIP for a DIP that uses one VIP for all destinations: the one with most of its ports. */
export function homeOf(ports: SnatPorts, dipId: number, vips: readonly OutboundVip[]): number {
  const rangesAt = (index: number): number => {
    const { vip } = vips[index]!; // index < length
    return ports.rangesOf(dipId, vip, PROTOCOL_TCP) + ports.rangesOf(dipId, vip, PROTOCOL_UDP);
  };
  let home = dipId % vips.length;
  for (let index = 0; index < vips.length; index++) if (rangesAt(index) > rangesAt(home)) home = index;
  return home;
}

/** Demand of each DIP at each group of its outbound VIPs, for TCP and UDP. */
export function snatDemand({ tables, ports, held }: DemandParts, nowMs: number): readonly SnatDemand[] {
  const queries = tables.dipSlots().flatMap((slot) => {
    const dipId = tables.dipId(slot);
    return tables.outboundGroups(dipId).flatMap((group) =>
      PROTOCOLS.map((protocol) => {
        const { isPaired, mapsEndpointIndependently } = group[0]!; // not empty
        const hasOneVip = isPaired || (mapsEndpointIndependently && protocol === PROTOCOL_UDP);
        const used = hasOneVip ? [group[homeOf(ports, dipId, group)]!] : group; // the index is below the length
        return { slot, dipId, protocol, group, vips: used.map(({ vip }) => vip) };
      }),
    );
  });
  return ports.summaries.demand(queries, nowMs).map((demand, index) => {
    const { slot, dipId, protocol, group } = queries[index]!; // one demand per query
    const waiting = held.waiting(slot, protocol).filter((remote) => tables.outboundVipsTo(dipId, remote) === group);
    const others = tables.outboundVips(dipId).filter((vip) => !group.includes(vip));
    return { ...demand, waiting: waiting.length, groupId: groupId(group), otherVips: others.map(({ vipId }) => vipId) };
  });
}

/** Ranges of VIPs that no longer serve their DIPs, idle for at least `UNUSED_MS`. */
export function unusedRanges({ tables, ports }: DemandParts, nowMs: number): readonly RangeRef[] {
  return ports.releasable(nowMs, UNUSED_MS, ({ dipId, vip }) => !tables.leavesBy(dipId, vip));
}
