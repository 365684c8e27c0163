/** Creates, fulfils and removes claims to a VIP's ports (see `snat/claims`). */
import type { DipId } from "../../../lib/core/brands.js";
import type { Claim, PortSpace } from "../snat/port-space.js";
import { type ClaimContext, lapseClaims, makeClaim, serveClaim } from "../snat/claims.js";
import type { State } from "../state.js";

const contextOf = (state: State, nowMs: number): ClaimContext => ({
  recalls: state.snat.recalls,
  nowMs,
  canGive: (dip) => state.dips.must(dip).hostId !== null,
  completesRecalls: state.has("portReserve"),
});

/** Records the DIP's claim to `wanted` ranges. Returns null when the DIP has its fair share already. */
export function claimRanges(
  state: State,
  { space, dip, wanted }: { readonly space: PortSpace; readonly dip: DipId; readonly wanted: number },
  nowMs: number,
): Claim | null {
  const claim = makeClaim(space, dip, wanted, contextOf(state, nowMs));
  state.snat.claimsChanged(space);
  return claim;
}

export function rangesGranted(state: State, space: PortSpace, dip: DipId, granted: number, nowMs: number): void {
  if (space.claims.size === 0) return; // the usual case
  serveClaim(space, dip, granted, contextOf(state, nowMs));
  state.snat.claimsChanged(space);
}

/** Removes claims that were not repeated in time. Called once per entry. */
export function endClaims(state: State, nowMs: number): void {
  for (const space of state.snat.contested()) {
    lapseClaims(space, contextOf(state, nowMs));
    state.snat.claimsChanged(space);
  }
}
