/**
 * Claims of DIPs to ports of a VIP that has run short, and recalls of ports from other DIPs.
 *
 *     request without free ports --> claim for the rest of the DIP's fair share --> recalls from DIPs that own more
 *                                    claim fulfilled, or not repeated for 60 s  --> no recalls
 *
 * The fair share is max-min over all ranges of the VIP except the last sixteenth, which stays free for new DIPs: a DIP
 * gets less than its demand only if no other DIP gets more, except by a guaranteed minimum.
 *
 * (C1) No DIP is asked to go below its guaranteed minimum or its fair share. All DIPs together are asked for no more
 * than is claimed.
 * (C2) Claims are fulfilled in the order in which they were made. Returned ranges are reserved for them (`snat/share`).
 * Only a DIP that lacks guaranteed ranges gets those before earlier claims.
 * (C3) Recalls do not oscillate: a DIP that owns only a little more than a claimant should get is not asked, and a DIP
 * that returned ranges can get them again only when the VIP is not scarce.
 * (C4) At most 64 DIPs are asked at once, the largest owners. Recalls are updated when a claim is made, repeated,
 * fulfilled or expires.
 *
 * Ranges are never taken away: a host returns ranges without flows, of its own choice. All decisions depend only on the
 * state.
 */
import { bisect } from "../../../lib/core/bisect.js";
import type { DipId } from "../../../lib/core/brands.js";
import type { Claim, PortSpace } from "./port-space.js";
import type { Recalls } from "./recalls.js";
import { SCARCE_BELOW } from "./share.js";

/**
 * Time in ms after which a claim expires. A claimant is told to retry every 10 s. It may miss some retries, and an
 * abandoned claim does not block others for long.
 */
export const CLAIM_MS = 60_000;
/** Maximum number of DIPs asked at once. Each recall changes a host's view. */
const ASKED_MAX = 64;
/** (C3) Tolerance above the largest share of a claimant: as a fraction, and in ranges. */
const SLACK_SHARE = 1 / 8;
const SLACK_RANGES = 2;

export interface ClaimContext {
  readonly recalls: Recalls;
  readonly nowMs: number;
  /** True when a host runs the DIP and can return ranges. */
  readonly canGive: (dip: DipId) => boolean;
  /** True: the tolerance of (C3) only keeps a recall from beginning, and does not end one early. */
  readonly completesRecalls: boolean;
}

/**
 * Records that the DIP has requested `wanted` ranges, all within its limit, and got none. Returns null when it has its
 * fair share.
 */
export function makeClaim(space: PortSpace, dip: DipId, wanted: number, context: ClaimContext): Claim | null {
  const sinceMs = space.claims.get(dip)?.sinceMs ?? context.nowMs;
  space.claims.set(dip, { dip, wanted, ranges: 0, sinceMs, untilMs: context.nowMs + CLAIM_MS });
  settleClaims(space, context);
  return space.claims.get(dip) ?? null;
}

/** Reduces the claim of a DIP that was granted ranges. */
export function serveClaim(space: PortSpace, dip: DipId, granted: number, context: ClaimContext): void {
  const claim = space.claims.get(dip);
  if (claim === undefined) return;
  if (claim.wanted > granted) space.claims.set(dip, { ...claim, wanted: claim.wanted - granted });
  else space.claims.delete(dip);
  settleClaims(space, context);
}

/** Removes claims that were not repeated in time. */
export function lapseClaims(space: PortSpace, context: ClaimContext): void {
  let lapsed = false;
  for (const { dip, untilMs } of [...space.claims.values()])
    if (untilMs <= context.nowMs) lapsed = space.claims.delete(dip);
  if (lapsed) settleClaims(space, context);
}

/** Claims in order (C2). */
export function claimsInOrder(space: PortSpace): readonly Claim[] {
  return [...space.claims.values()].sort((a, b) => a.sinceMs - b.sinceMs || a.dip - b.dip);
}

/** Computes the ranges of each claim, and which owners are asked for how many (C1, C4). O(DIPs at the VIP). */
function settleClaims(space: PortSpace, { recalls, nowMs, canGive, completesRecalls }: ClaimContext): void {
  const level = space.claims.size === 0 ? Infinity : fairLevel(space);
  let target = 0;
  let missing = SCARCE_BELOW + space.shortfall - space.freeCount - space.quarantinedCount;
  for (const claim of [...space.claims.values()]) {
    const fair = Math.min(demandOf(space, claim.dip), Math.max(level, guaranteed(space, claim.dip)));
    const ranges = fair - space.ownedBy(claim.dip);
    if (ranges <= 0) {
      space.claims.delete(claim.dip);
      continue;
    }
    space.claims.set(claim.dip, { ...claim, ranges });
    target = Math.max(target, fair);
    missing += ranges - space.missingRanges(claim.dip); // its guaranteed ranges are counted in the shortfall
  }
  const asked = new Map<DipId, number>();
  if (space.claims.size > 0 && level < Infinity) {
    const richFrom = target + Math.max(SLACK_RANGES, Math.ceil(target * SLACK_SHARE));
    const isAsked = (dip: DipId): boolean => completesRecalls && recalls.surplusOf(space, dip) !== null;
    const rich = [...space.ownedByDip]
      .map(([dip, owned]) => ({ dip, owned, excess: owned - Math.max(level, guaranteed(space, dip)) }))
      .filter(({ dip, owned, excess }) => (owned >= richFrom || isAsked(dip)) && excess > 0 && canGive(dip))
      .sort((a, b) => b.owned - a.owned || a.dip - b.dip);
    for (const { dip, excess } of rich.slice(0, ASKED_MAX)) {
      if (missing <= 0) break;
      asked.set(dip, Math.min(excess, missing));
      missing -= excess;
    }
  }
  recalls.askForSurplus(space, asked, nowMs);
}

const guaranteed = (space: PortSpace, dip: DipId): number => (space.members.has(dip) ? space.minRanges : 0);

/** Demand of a DIP: ranges that it owns and waits for, or its guaranteed minimum. */
const demandOf = (space: PortSpace, dip: DipId): number =>
  Math.max(space.ownedBy(dip) + (space.claims.get(dip)?.wanted ?? 0), guaranteed(space, dip));

/**
 * Max-min fair share in ranges: the largest cap per DIP at which all demands fit into the VIP's ranges, less those kept
 * free. Infinity: all demands can be met.
 */
export function fairLevel(space: PortSpace): number {
  const stock = space.ownedCount + space.quarantinedCount + space.freeCount - SCARCE_BELOW;
  const dips = new Set([...space.ownedByDip.keys(), ...space.claims.keys()]);
  if (space.minRanges > 0) for (const dip of space.members) dips.add(dip);
  const demands = [...dips].map((dip) => ({ demand: demandOf(space, dip), least: guaranteed(space, dip) }));
  const fits = (level: number): boolean =>
    demands.reduce((sum, { demand, least }) => sum + Math.min(demand, Math.max(level, least)), 0) <= stock;
  const highest = Math.max(0, ...demands.map(({ demand }) => demand));
  return fits(highest) ? Infinity : bisect(1, highest, fits) - 1;
}
