/** Tells how many ports a DIP could get, for warnings. No command depends on the result. */
import type { DipId, IpAddress } from "../../../lib/core/brands.js";
import { groupsOf } from "../../../lib/core/destinations.js";
import type { DipRecord } from "../dip-table.js";
import type { State } from "../state.js";
import type { OutboundVip } from "./outbound-index.js";
import { PORTS_PER_RANGE, RANGES_PER_SPACE, type SnatProtocol } from "./port-ranges.js";
import { grantable, newcomersAt } from "./share.js";

/** Ports that a DIP owns or could get now, at one group of its VIPs. */
export interface PortCeiling {
  readonly ports: number;
  /** Reason why the DIP gets no more: its `maxPorts`, the free ports of the VIPs, or the MUXes' table. */
  readonly limit: "maxPorts" | "vip" | "muxTable";
  /** VIPs that new outbound flows of the DIP use as their source. */
  readonly vips: readonly { readonly address: IpAddress; readonly name: string }[];
}

/** One ceiling for each group of the DIP's VIPs. Results above `enoughPorts` may be too low, which saves time. */
export function portCeilings(
  state: State,
  dipId: DipId,
  protocol: SnatProtocol,
  enoughPorts: number,
): readonly PortCeiling[] {
  const dip = state.dips.get(dipId);
  if (dip === null) return [];
  return groupsOf(state.outbound.vipsFor(dip)).map((vips) => ceilingAt(state, dip, vips, protocol, enoughPorts));
}

function ceilingAt(
  state: State,
  dip: DipRecord,
  all: readonly OutboundVip[],
  protocol: SnatProtocol,
  enoughPorts: number,
): PortCeiling {
  const { muxes, snat } = state;
  const { dipId } = dip;
  const ownedAt = ({ address }: OutboundVip): number => snat.space(address, protocol)?.ownedBy(dipId) ?? 0;
  const isPaired = all.some((vip) => vip.isPaired);
  const vips = isPaired ? [all.reduce((home, vip) => (ownedAt(vip) > ownedAt(home) ? vip : home))] : all;
  const enough = Math.ceil(enoughPorts / PORTS_PER_RANGE);
  let [owned, more, isLimited] = [0, 0, false];
  for (const vip of vips) {
    const space = snat.space(vip.address, protocol);
    const inStock =
      space === null ? RANGES_PER_SPACE : grantable(space, dipId, enough, newcomersAt(state.featureLevel));
    const allowed = Math.max(0, vip.maxRanges - ownedAt(vip));
    owned += ownedAt(vip);
    more += Math.min(inStock, allowed);
    isLimited ||= allowed <= inStock && vip.maxRanges < RANGES_PER_SPACE;
  }
  const { snatRanges } = muxes.smallestCapacity;
  const inTable = snatRanges === Infinity ? more : snat.tenants.grantable(dip.tenant, snatRanges, enough);
  const limit = inTable < more ? "muxTable" : isLimited ? "maxPorts" : "vip";
  return { ports: (owned + Math.min(more, inTable)) * PORTS_PER_RANGE, limit, vips };
}
