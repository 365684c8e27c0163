/**
 * Finds a place for each Vip that should exist, and removes the others.
 *
 * 1. Vips without any attempt are deleted. That comes first, because their address may go to another group.
 * 2. Addresses that are in a status get their Vips back, before any other trial can ask for them or be given them.
 * 3. The first attempts of all trials are applied together, then the second ones of those refused, and so on.
 * 4. Vips that another one has replaced are deleted, and then the pools and security groups that no Vip names.
 */
import type { Attempt } from "../translate/frontend.js";
import type { Problem } from "../translate/placement.js";
import type { SiteView, StoredVip } from "./site-view.js";

/** One address of a group, and what has become of it. */
export interface Trial {
  /** The first one that the Managers accept counts. Empty: there should be no Vip. */
  readonly attempts: readonly Attempt[];
  /** Returns its Vips in the site. There are two while one replaces the other. */
  readonly stored: () => readonly StoredVip[];
  accepted: Attempt | null;
  /** Reason of the last refusal of an attempt that is wanted. */
  refusal: string | null;
}

const PENDING: Problem = { reason: "Pending", message: "the Managers have the address, but no MUX or not all use it" };

export const obsoleteOf = ({ stored, accepted }: Trial): readonly string[] =>
  stored().flatMap(({ name }) => (name === accepted?.vipName ? [] : [name]));

/** `vip` is the one that serves after the trial. */
export function problemOf({ refusal }: Trial, vip: StoredVip | undefined): Problem | null {
  if (refusal !== null) return { reason: "Refused", message: refusal };
  return vip?.networkProblem ?? (vip?.isInForce === true ? null : PENDING);
}

export async function runTrials(site: SiteView, trials: readonly Trial[]): Promise<void> {
  await site.deleteVips(trials.filter(({ attempts }) => attempts.length === 0).flatMap(obsoleteOf));
  await restoreFormer(site, trials);
  await tryAttempts(site, trials);
  await site.deleteVips(trials.filter(({ accepted }) => accepted !== null).flatMap(obsoleteOf));
  await site.deleteUnused();
}

export const restoreFormer = (site: SiteView, trials: readonly Trial[]): Promise<unknown> =>
  site.apply(trials.flatMap(({ attempts }) => attempts.filter(({ isFormer }) => isFormer)));

export async function tryAttempts(site: SiteView, trials: readonly Trial[]): Promise<void> {
  for (let round = 0; ; round++) {
    const open = trials.flatMap((trial) => {
      const attempt = trial.accepted === null ? trial.attempts[round] : undefined;
      return attempt === undefined ? [] : [{ trial, attempt }];
    });
    if (open.length === 0) return;
    const refused = await applyAll(
      site,
      open.map(({ attempt }) => attempt),
    );
    for (const { trial, attempt } of open) {
      const reason = refused.get(attempt) ?? null;
      if (reason === null) trial.accepted = attempt;
      if (attempt.rank === "wanted" || (attempt.rank === "spare" && reason === null)) trial.refusal = reason;
      else trial.refusal ??= reason;
    }
  }
}

/** The Managers choose no address that another Vip of the request names, even if they refuse that one. */
async function applyAll(site: SiteView, attempts: readonly Attempt[]): Promise<ReadonlyMap<Attempt, string>> {
  const refused = new Map(await site.apply(attempts));
  const forAny = [...refused.keys()].filter(({ objects }) => objects.some(({ vip }) => vip?.address === ""));
  if (forAny.length === refused.size) return refused;
  for (const attempt of forAny) refused.delete(attempt);
  return new Map([...refused, ...(await site.apply(forAny))]);
}
