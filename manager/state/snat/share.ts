/**
 * Number of ranges of a VIP that one DIP may get now. Besides its own limit, four things restrict it:
 *
 *   1. Reserved ranges: free ranges that members of the VIP's pools lack up to `minPorts` are only for them.
 *   2. Claims of others that were made before its own, if it has one (see `claims`).
 *   3. Scarcity: the last sixteenth of the ranges is shared by max-min. The DIPs that own least get ranges first
 *      (water-filling). A DIP may rise to the resulting level and no further, so that a DIP without ports always
 *      finds some. From feature level 7 on, one share is also kept for a future DIP.
 *   4. The number of free ranges.
 *
 * Owned ranges are never taken away for this. The result depends only on the state, so that every replica computes the
 * same.
 */
import type { DipId } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { RANGES_PER_SPACE } from "./port-ranges.js";
import type { PortSpace } from "./port-space.js";

/**
 * Number of free and unreserved ranges, 504, below which sharing begins. A smaller value leaves less for late DIPs; a
 * larger one leaves more ranges unused.
 */
export const SCARCE_BELOW = RANGES_PER_SPACE / 16;

/** Number of future DIPs that share the last sixteenth. Without one, a VIP's only member could take all ports. */
export const newcomersAt = (featureLevel: number): number => (featureLevel < LEVEL_OF.portReserve ? 0 : 1);

/**
 * Number of ranges that the DIP may get of the space, 0..freeCount. Values above `enough` may be too low, which saves
 * time.
 */
export function grantable(space: PortSpace, dip: DipId, enough = Infinity, newcomers = 0): number {
  const own = Math.min(space.missingRanges(dip), space.freeCount);
  const unreserved = Math.max(0, space.freeCount - space.shortfall - claimedAhead(space, dip));
  const scarce = Math.min(unreserved, SCARCE_BELOW);
  const plenty = own + unreserved - scarce;
  if (plenty >= enough) return plenty;
  const owned = space.ownedBy(dip) + plenty;
  return plenty + Math.min(scarce, Math.max(0, waterLevel(space, scarce, { dip, owned }, newcomers) - owned));
}

/** Number of ranges that are kept for claims made before the DIP's own. */
function claimedAhead(space: PortSpace, dip: DipId): number {
  if (space.claims.size === 0) return 0; // the usual case
  const own = space.claims.get(dip);
  let ahead = 0;
  for (const claim of space.claims.values()) {
    const isAhead =
      own === undefined || claim.sinceMs < own.sinceMs || (claim.sinceMs === own.sinceMs && claim.dip < dip);
    // The claimant's guaranteed ranges are in the shortfall. After a change of minPorts they may exceed its claim.
    if (isAhead) ahead += Math.max(0, claim.ranges - space.missingRanges(claim.dip));
  }
  return ahead;
}

/**
 * Level in ranges, rounded up, that the poorest DIPs reach when `stock` ranges are distributed to the poorest first.
 * `to`: a DIP that is assumed to own the given number of ranges. `newcomers`: further DIPs without any.
 */
export function waterLevel(
  space: PortSpace,
  stock: number,
  to: { readonly dip: DipId; readonly owned: number } | null = null,
  newcomers = 0,
): number {
  const isAsItIs = to === null || (to.owned === space.ownedBy(to.dip) && (to.owned > 0 || space.members.has(to.dip)));
  const known = isAsItIs ? space.knownLevel : null;
  if (known !== null && known.stock === stock && known.newcomers === newcomers) return known.level;
  const owned = Array.from({ length: newcomers }, () => 0);
  for (const [dip, count] of space.ownedByDip) if (isAsItIs || dip !== to?.dip) owned.push(count);
  for (const member of space.members)
    if (space.ownedBy(member) === 0 && (isAsItIs || member !== to?.dip)) owned.push(0);
  if (!isAsItIs && to !== null) owned.push(to.owned);
  owned.sort((a, b) => a - b);
  let left = stock;
  let level = owned[0] ?? stock;
  for (let lifted = 1; lifted <= owned.length; lifted++) {
    const next = owned[lifted] ?? Infinity;
    const needed = (next - level) * lifted;
    if (needed > left) {
      level += Math.ceil(left / lifted);
      break;
    }
    left -= needed;
    level = next;
  }
  if (isAsItIs) space.knownLevel = { stock, newcomers, level };
  return level;
}
