/** Chooses the VIP and the ranges of a grant, for a request (`snat.ts`) or for a new DIP (`first-ports.ts`). */
import { assert } from "../../../lib/core/assert.js";
import type { DipId } from "../../../lib/core/brands.js";
import type { DipRecord } from "../dip-table.js";
import type { OutboundVip } from "../snat/outbound-index.js";
import { rangeOfPort, SNAT_PROTOCOLS, type SnatProtocol, type RangeBlock } from "../snat/port-ranges.js";
import type { PortSpace } from "../snat/port-space.js";
import { grantable, newcomersAt } from "../snat/share.js";
import { rangesGranted } from "./claims.js";
import type { ApplyContext } from "./outcome.js";
import { roomIn, type TableRoom, tableRoom } from "./table-room.js";

/**
 * Start of the search for free ranges at feature levels with port reserves. Reserves may take half of a VIP's ports,
 * and a new rule on an owned port has to wait. Few services listen on the upper half.
 */
const EPHEMERAL_FIRST = rangeOfPort(32_768);

/**
 * Grants about `rangesWanted` ranges of one of the VIPs, or returns what is exhausted: the VIPs' ports, or the MUXes'
 * SNAT tables ("table"). The epoch must be settled, and a MUX live.
 */
export function grantRanges(
  context: ApplyContext,
  dip: DipRecord,
  vips: readonly OutboundVip[],
  protocol: SnatProtocol,
  rangesWanted: number,
): readonly RangeBlock[] | "ports" | "table" {
  const { state } = context;
  const room = tableRoom(state, dip.tenant, 2 * rangesWanted);
  if (room.free < 1) return "table";
  const choice = choose(context, vips, { dip: dip.dipId, protocol, rangesWanted, room });
  if (typeof choice === "string") return choice;
  const { space, most } = choice;
  const from = state.has("portReserve") ? EPHEMERAL_FIRST : undefined;
  const blocks = state.snat.grant(space, dip.dipId, rangesWanted, most, context.index, from);
  assert(blocks.length > 0, "a chosen VIP has a free range that the DIP may own");
  for (const block of blocks) state.projection.rangesGranted(block, dip);
  const granted = blocks.reduce((sum, { count }) => sum + count, 0);
  rangesGranted(state, space, dip.dipId, granted, context.nowMs);
  return blocks;
}

interface Choice {
  readonly space: PortSpace;
  /** Maximum number of ranges that the DIP may get here, at least 1. */
  readonly most: number;
}

interface Wanted {
  readonly dip: DipId;
  readonly protocol: 6 | 17;
  readonly rangesWanted: number;
  readonly room: TableRoom;
}

/**
 * Chooses the active VIP with the most free ranges among those where the DIP may get some, the lowest id on a tie.
 * Otherwise returns what prevents a grant: the VIPs' ports, or if these suffice, the MUXes' tables.
 */
function choose(
  context: ApplyContext,
  vips: readonly OutboundVip[],
  { dip, protocol, rangesWanted, room }: Wanted,
): Choice | "ports" | "table" {
  let best: Choice | null = null;
  let hasStock = false;
  for (const vip of candidates(context, vips, dip)) {
    const space = spaceOf(context, vip, protocol);
    if (best !== null && space.freeCount <= best.space.freeCount) continue;
    const inStock = Math.min(
      grantable(space, dip, 2 * rangesWanted, newcomersAt(context.state.featureLevel)),
      vip.maxRanges - space.ownedBy(dip),
    );
    const most = Math.min(inStock, roomIn(room, space, dip));
    hasStock ||= inStock > 0;
    if (most > 0) best = { space, most };
  }
  return best ?? (hasStock ? "table" : "ports");
}

export const spaceOf = (context: ApplyContext, vip: OutboundVip, protocol: 6 | 17): PortSpace =>
  context.state.snat.openSpace(vip.address, protocol);

/**
 * Active VIPs that the DIP may use: all, or with paired selection only the one of which it owns most, or else one
 * chosen by its id.
 */
export function candidates(context: ApplyContext, vips: readonly OutboundVip[], dip: DipId): readonly OutboundVip[] {
  const active = vips.filter(({ isActive }) => isActive);
  if (active.length < 2 || !active.some(({ isPaired }) => isPaired)) return active;
  const ownedAt = ({ address }: OutboundVip): number =>
    SNAT_PROTOCOLS.reduce((sum, protocol) => sum + (context.state.snat.space(address, protocol)?.ownedBy(dip) ?? 0), 0);
  const home = active.reduce((best, vip) => (ownedAt(vip) > ownedAt(best) ? vip : best));
  return [ownedAt(home) > 0 ? home : active[dip % active.length]!]; // the index is in range
}
