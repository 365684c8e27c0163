/**
 * The frontends of a pass. A Service that asks to leave or join a shared address is tried at its new place first. If
 * that fails, it is planned as if it had not asked, and so keeps its address and ports (P2 in `translate/placement`).
 */
import type { AddressFamily } from "../../lib/core/address.js";
import { type Frontend, type FrontendInput, translate } from "../translate/frontend.js";
import { groupOf } from "../translate/owner.js";
import { formerAddress, fulfils, hasAddress, notServed, type Problem, requestOf } from "../translate/placement.js";
import type { Service } from "../translate/resources.js";
import { joinGroups, keyOfSharing, type Sharers, sharingProblem } from "../translate/sharing.js";
import type { Outcome } from "../translate/status.js";
import { type Allocation, type Allocations, type Claim, problemOf, restoreFormer, tryAttempts } from "./allocation.js";
import type { ClusterView } from "./cluster-view.js";
import type { SiteView, StoredVip } from "./site-view.js";

/** One address of some groups, and the objects for it. */
export interface PlannedFrontend extends Frontend {
  readonly family: AddressFamily;
  readonly groups: readonly string[];
  readonly services: readonly Service[];
  readonly stored: Claim["stored"];
}

export interface Planning extends Omit<FrontendInput, "family" | "services" | "stored"> {
  readonly cluster: ClusterView;
  readonly site: SiteView;
  /** The Services to serve, by their group. */
  readonly groups: ReadonlyMap<string, readonly Service[]>;
  readonly otherClaims: readonly Claim[];
}

/** The reason why each Service cannot move, by its key. */
type Staying = ReadonlyMap<string, Problem>;

export async function planFrontends(planning: Planning, family: AddressFamily): Promise<readonly PlannedFrontend[]> {
  for (let staying: Staying = new Map(); ;) {
    const frontends = frontendsOf(planning, family, staying);
    const failed = await tryMoves(planning, frontends);
    if (failed.size === 0) return frontends;
    staying = new Map([...staying, ...failed]);
  }
}

function frontendsOf(planning: Planning, family: AddressFamily, staying: Staying): readonly PlannedFrontend[] {
  const { site, pools } = planning;
  const single = [...planning.groups].map(([name, services]) => ({
    name,
    services: services
      .filter(({ families }) => families.includes(family))
      .map((service) => (staying.has(service.key) ? { ...service, addresses: [], addressPool: null } : service)),
    address: vipsOf(site, [name], family)[0]?.address,
  }));
  const joined = joinGroups(single, family, pools);
  const newOwners = newOwnersOf(joined, site);
  return joined.map((sharers): PlannedFrontend => {
    const { groups, services, address } = sharers;
    const stored = () => {
      const inherited = newOwners.get(address ?? "") === sharers ? site.vipAt(address ?? "") : undefined;
      const own = vipsOf(site, groups, family).filter((vip) => !newOwners.has(vip.address));
      return inherited === undefined ? own : [inherited, ...own];
    };
    // The former Vip of a Service that joins must not let it displace those that have the address.
    const shared = stored().filter((vip) => vip.address === address);
    const frontend = translate({ ...planning, family, services, stored: shared.length > 0 ? shared : stored() });
    const problems = new Map([...staying, ...frontend.problems]);
    return { ...frontend, problems, family, groups, services, stored };
  });
}

/** Gives the Services that move their new places, and takes nothing from the present ones. */
async function tryMoves(planning: Planning, frontends: readonly PlannedFrontend[]): Promise<Staying> {
  const moves = frontends.flatMap((frontend) => {
    const services = frontend.services.filter((service) => isMoving(planning, service, frontend.family));
    if (services.length === 0) return [];
    return { ...frontend, services, attempts: frontend.attempts.filter(({ rank }) => rank !== "fallback") };
  });
  const impossible = moves.flatMap(({ services, problems }) =>
    [...problems].filter(([key]) => services.some((service) => service.key === key)),
  );
  if (moves.length === 0 || impossible.length > 0) return new Map(impossible);
  await restoreFormer(planning.site, [...planning.otherClaims, ...frontends]);
  const allocationOf = await tryAttempts(planning.site, moves);
  return new Map(moves.flatMap((move) => refusalsOf(planning, move, allocationOf)));
}

function refusalsOf(planning: Planning, move: PlannedFrontend, allocationOf: Allocations): [string, Problem][] {
  const allocation = allocationOf(move);
  return (allocation.accepted === null ? move.services : []).flatMap((service) => {
    const problem = move.served.has(service.key) && refusalOf(planning, move, allocation, service);
    return problem ? [[service.key, problem]] : [];
  });
}

/** Null: the Managers have not refused the frontend. */
function refusalOf(
  { cluster, pools }: Planning,
  { family }: PlannedFrontend,
  allocation: Allocation,
  service: Service,
) {
  if (allocation.refusal === null) return null;
  return sharingProblem(service, cluster.peersOf(service), family, pools) ?? problemOf(allocation, undefined);
}

function isMoving(planning: Planning, service: Service, family: AddressFamily): boolean {
  const vip = keyOfSharing(service) === null ? undefined : planning.site.vipAt(formerAddress(service, family) ?? "");
  // With another key it has no claim to the Vip.
  if (!vip || !planning.cluster.peersOf(service).some((peer) => groupOf(planning.owner, peer) === vip.group))
    return false;
  const request = requestOf(service, family);
  return "reason" in request || !fulfils(vip, request, planning);
}

const vipsOf = (site: SiteView, groups: readonly string[], family: AddressFamily): readonly StoredVip[] =>
  groups.flatMap((group) => site.vipsOf(group)).filter(({ address }) => address.includes(":") === (family === "ipv6"));

/** A shared Vip has the label of one group. When that one leaves, the others keep the Vip. Returns them by address. */
function newOwnersOf(joined: readonly Sharers[], site: SiteView): ReadonlyMap<string, Sharers> {
  const byGroup = new Map(joined.flatMap((sharers) => sharers.groups.map((group) => [group, sharers] as const)));
  return new Map(
    joined.flatMap((sharers) => {
      const vip = site.vipAt(sharers.address ?? "");
      const holder = vip && byGroup.get(vip.group);
      if (vip === undefined || holder === undefined || holder.address === vip.address) return [];
      return sharers.services.some((service) => hasAddress(service, vip.address)) ? [[vip.address, sharers]] : [];
    }),
  );
}

export function outcomeOf(
  planning: Planning,
  frontend: PlannedFrontend,
  allocation: Allocation,
  service: Service,
): Outcome {
  const { served, problems, family } = frontend;
  const { accepted } = allocation;
  const isServed = served.has(service.key);
  // After a refusal the stored Vip serves as before: those Services that it had.
  const vip = (isServed ? frontend.stored() : []).find(({ name, address }) =>
    accepted === null ? hasAddress(service, address) : name === accepted.vipName,
  );
  const own = problems.get(service.key) ?? null;
  const ofSite = isServed ? (refusalOf(planning, frontend, allocation, service) ?? problemOf(allocation, vip)) : null;
  const former = vip === undefined ? formerAddress(service, family) : undefined;
  if (former === undefined) return { family, address: vip?.address ?? null, isTaken: false, problem: own ?? ofSite };
  const problem = own ?? (ofSite && notServed(service, former, ofSite));
  return { family, address: former, isTaken: planning.site.vipAt(former) !== undefined, problem };
}
