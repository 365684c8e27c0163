/**
 * The step of a pass that writes to the site. It applies each Vip that should exist, and deletes the others.
 *
 * 1. Vips without any attempt are deleted. That comes first, because their address may go to another group.
 * 2. Addresses that are in a status get their Vips back, before another claim can request or be assigned them.
 * 3. The first attempts of all claims are applied together, then the second ones of those refused, and so on.
 * 4. Vips that another one has replaced are deleted, and then the pools and security groups that no Vip names.
 */
import type { Attempt } from "../translate/frontend.js";
import type { Problem } from "../translate/placement.js";
import type { SiteView, StoredVip } from "./site-view.js";

/** A request for one address, by a frontend or by a rule of an EgressAddress. */
export interface Claim {
  /** Tried in order until the Managers accept one. Empty: there should be no Vip. */
  readonly attempts: readonly Attempt[];
  /** Returns the claim's Vips that the site has now. There are two while one replaces the other. */
  readonly stored: () => readonly StoredVip[];
}

/** The Managers' answer to a claim. */
export interface Allocation {
  readonly accepted: Attempt | null;
  /** The Managers' reason for refusing the requested address; null: they have not refused it. */
  readonly refusal: string | null;
}

export type Allocations = (claim: Claim) => Allocation;

const UNANSWERED: Allocation = { accepted: null, refusal: null };
const PENDING: Problem = { reason: "Pending", message: "the Managers have the address, but no MUX or not all use it" };

/** Names of the claim's Vips that should not exist. */
export const obsoleteOf = ({ stored }: Claim, { accepted }: Allocation): readonly string[] =>
  stored().flatMap(({ name }) => (name === accepted?.vipName ? [] : [name]));

/** Returns the reason why a claim is not served, or null. `vip` is the claim's Vip after the allocation. */
export function problemOf({ refusal }: Allocation, vip: StoredVip | undefined): Problem | null {
  if (refusal !== null) return { reason: "Refused", message: refusal };
  const { networkProblem = null, isInForce = false } = vip ?? {};
  return isInForce || (networkProblem !== null && networkProblem.reason !== "NoBgpSession") ? networkProblem : PENDING;
}

export async function allocate(site: SiteView, claims: readonly Claim[]): Promise<Allocations> {
  const unwanted = claims.filter(({ attempts }) => attempts.length === 0);
  await site.deleteVips(unwanted.flatMap((claim) => obsoleteOf(claim, UNANSWERED)));
  await site.apply(claims.flatMap(({ attempts }) => attempts.filter(({ isFormer }) => isFormer)));
  const allocationOf = await tryAttempts(site, claims);
  const served = claims.filter((claim) => allocationOf(claim).accepted !== null);
  await site.deleteVips(served.flatMap((claim) => obsoleteOf(claim, allocationOf(claim))));
  await site.deleteUnused();
  return allocationOf;
}

async function tryAttempts(site: SiteView, claims: readonly Claim[]): Promise<Allocations> {
  const allocations = new Map<Claim, Allocation>();
  const allocationOf: Allocations = (claim) => allocations.get(claim) ?? UNANSWERED;
  for (let round = 0; ; round++) {
    const open = claims.flatMap((claim) => {
      const attempt = allocationOf(claim).accepted === null ? claim.attempts[round] : undefined;
      return attempt === undefined ? [] : [{ claim, attempt }];
    });
    if (open.length === 0) return allocationOf;
    const refused = await applyAll(
      site,
      open.map(({ attempt }) => attempt),
    );
    for (const { claim, attempt } of open)
      allocations.set(claim, after(allocationOf(claim), attempt, refused.get(attempt) ?? null));
  }
}

/** Returns the allocation after one more attempt, refused for `reason` (null: accepted). Fallbacks keep the refusal. */
function after({ refusal }: Allocation, attempt: Attempt, reason: string | null): Allocation {
  const decides = attempt.rank === "wanted" || (attempt.rank === "spare" && reason === null);
  return { accepted: reason === null ? attempt : null, refusal: decides ? reason : (refusal ?? reason) };
}

/**
 * Applies the attempts, and returns the reasons of those refused. Refused Vips that accept any address are sent once
 * more without the others, because the Managers assign no address that another Vip of the request names.
 */
async function applyAll(site: SiteView, attempts: readonly Attempt[]): Promise<ReadonlyMap<Attempt, string>> {
  const refused = new Map(await site.apply(attempts));
  const forAny = [...refused.keys()].filter(({ objects }) => objects.some(({ vip }) => vip?.address === ""));
  if (forAny.length === refused.size) return refused;
  for (const attempt of forAny) refused.delete(attempt);
  return new Map([...refused, ...(await site.apply(forAny))]);
}
