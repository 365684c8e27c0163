/** Turns the assignments of `shared-vips.ts` into claims, and the Managers' answers into each Service's outcome. */
import type { AddressFamily } from "../../lib/core/address.js";
import { type Attempt, type Frontend, type FrontendInput, translate } from "../translate/frontend.js";
import { groupOf } from "../translate/owner.js";
import { formerAddress, notServed, type Problem } from "../translate/placement.js";
import type { Service } from "../translate/resources.js";
import type { Outcome } from "../translate/status.js";
import { type Allocations, type Claim, problemOf } from "./allocation.js";
import { assignAddresses, type Assignment, type Sharers, type SharingInput } from "./shared-vips.js";
import type { SiteView, StoredVip } from "./site-view.js";

export interface PlannedFrontend extends Frontend, Claim {
  readonly groups: readonly string[];
  /** Fallback attempt with only the Services already at the address, so that a refused newcomer cannot block them. */
  readonly withoutJoining?: Attempt | undefined;
}

export interface Planning extends Omit<FrontendInput & SharingInput, "family" | "services" | "vips" | keyof Sharers> {
  readonly site: SiteView;
  /** The Services to serve, by their group. */
  readonly groups: ReadonlyMap<string, readonly Service[]>;
}

export interface FamilyPlan {
  readonly family: AddressFamily;
  readonly assignments: ReadonlyMap<string, Assignment>;
  /** A Vip that no Service needs has a frontend without attempts. */
  readonly frontends: ReadonlyMap<Sharers | StoredVip, PlannedFrontend>;
}

export function planFrontends(planning: Planning, family: AddressFamily): FamilyPlan {
  const { site, groups } = planning;
  const services = [...groups.values()].flat().filter(({ families }) => families.includes(family));
  const vips = [...groups.keys()]
    .flatMap((group) => site.vipsOf(group))
    .filter(({ address }) => address.includes(":") === (family === "ipv6"));
  const assignments = assignAddresses({ ...planning, family, services, vips });
  const frontends = new Map<Sharers | StoredVip, PlannedFrontend>();
  const unused = new Set(vips);
  for (const sharers of [...assignments.values()].flatMap(({ current, target }) => [current, target])) {
    if (sharers === undefined || "reason" in sharers || frontends.has(sharers)) continue;
    frontends.set(sharers, frontendOf(planning, family, sharers));
    if (sharers.vip !== undefined) unused.delete(sharers.vip);
  }
  for (const vip of unused) {
    const stored = () => [site.vipNamed(vip.name) ?? []].flat();
    frontends.set(vip, { attempts: [], served: new Map(), problems: new Map(), groups: [vip.group], stored });
  }
  return { family, assignments, frontends };
}

function frontendOf(planning: Planning, family: AddressFamily, sharers: Sharers): PlannedFrontend {
  const { present, joining, vip } = sharers;
  const services = [...present, ...joining];
  const frontend = translate({ ...planning, ...sharers, family, services });
  const isJoined = present.length > 0 && joining.some(({ key }) => frontend.served.has(key));
  const [alone] = isJoined ? translate({ ...planning, ...sharers, family, services: present }).attempts : [];
  const withoutJoining = alone && ({ ...alone, rank: "fallback" } as const);
  const attempts = withoutJoining
    ? [...frontend.attempts.map((attempt) => ({ ...attempt, isFormer: false })), withoutJoining]
    : frontend.attempts;
  const names = [...new Set([vip?.name ?? "", ...attempts.map(({ vipName }) => vipName)])];
  const groups = [...new Set(services.map((service) => groupOf(planning.owner, service)))];
  const stored = () => names.flatMap((name) => planning.site.vipNamed(name) ?? []);
  return { ...frontend, attempts, withoutJoining, groups, stored };
}

/** The result for a Service in one frontend. */
interface Result {
  /** The Vip that has the Service's ports; undefined: the Service is not served. */
  readonly vip?: StoredVip | undefined;
  /** Names of the Service's backend pools. */
  readonly pools?: readonly string[] | undefined;
  readonly problem: Problem | null;
}

export function outcomeOf(
  site: SiteView,
  { family, assignments, frontends }: FamilyPlan,
  allocationOf: Allocations,
  service: Service,
): Outcome & Pick<Result, "pools"> {
  const resultIn = (sharers: Assignment["target"], isPresent: boolean): Result => {
    if (sharers === undefined || "reason" in sharers) return { problem: sharers ?? null };
    const frontend = frontends.get(sharers);
    const pools = frontend?.served.get(service.key);
    const problem = frontend?.problems.get(service.key) ?? sharers.problem;
    if (!frontend || !pools || problem !== null) return { problem };
    const { accepted, refusal } = allocationOf(frontend);
    const isAccepted = accepted !== null && (isPresent || accepted !== frontend.withoutJoining);
    // After a refusal the stored Vip is unchanged, and serves the Services that have its address in their status.
    const vip = isAccepted || isPresent ? frontend.stored()[0] : undefined;
    return { vip, pools, problem: problemOf({ accepted, refusal: isAccepted ? null : refusal }, vip) };
  };
  const { current, target, isGuest = false, isContent } = assignments.get(service.key) ?? {};
  const next = resultIn(target, false);
  const address = formerAddress(service, family);
  if (next.vip !== undefined || address === undefined)
    return { ...next, family, address: next.vip?.address ?? null, use: "served" };
  const now = resultIn(current, true);
  const stuck =
    isGuest && next.problem
      ? { ...next.problem, message: `it cannot leave ${address}: ${next.problem.message}` }
      : next.problem;
  const outcome = { family, address, isGuest, pools: now.pools };
  if (now.vip !== undefined) return { ...outcome, use: "served", problem: (isContent ? null : stuck) ?? now.problem };
  const cause = stuck ?? now.problem;
  // The problem of a placement already names the address and the remedy.
  const isExplained = current !== undefined && "present" in current && cause === current.problem;
  const problem = cause && (isExplained ? cause : notServed(service, address, cause));
  return { ...outcome, use: site.vipAt(address) === undefined ? "unused" : "taken", problem };
}
