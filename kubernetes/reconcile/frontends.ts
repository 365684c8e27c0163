/**
 * Plans the frontends of a pass. If a Service asks to leave or join a shared address, the new address is tried first.
 * If that fails, the request is ignored, and the Service keeps its address and ports (P2 in `translate/placement`).
 */
import type { AddressFamily } from "../../lib/core/address.js";
import { groupBy } from "../../lib/core/group-by.js";
import { type Frontend, type FrontendInput, translate } from "../translate/frontend.js";
import { groupOf } from "../translate/owner.js";
import {
  formerAddress,
  fulfils,
  hasAddress,
  isTakenIn,
  notServed,
  type Problem,
  requestOf,
} from "../translate/placement.js";
import type { Service } from "../translate/resources.js";
import { joinGroups, keyOfSharing, type Sharers, sharingProblem } from "../translate/sharing.js";
import type { Outcome } from "../translate/status.js";
import { type Allocation, type Allocations, type Claim, problemOf, restoreFormer, tryAttempts } from "./allocation.js";
import type { ClusterView } from "./cluster-view.js";
import { cannotLeave, formerHostsOf, isOfFamily, sharedVipsOf } from "./shared-vips.js";
import type { SiteView, StoredVip } from "./site-view.js";

/** A frontend with the groups that share its address. */
export interface PlannedFrontend extends Frontend {
  readonly family: AddressFamily;
  readonly groups: readonly string[];
  /** Its Services that ask to leave or join a shared address. */
  readonly movers: readonly Service[];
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
  const stays = ({ key }: Service): boolean => staying.has(key);
  const single = [...planning.groups].map(([name, services]) => ({
    name,
    services: services
      .filter(({ families }) => families.includes(family))
      .map((service) => (stays(service) ? withoutRequest(service) : service)),
    address: vipsOf(site, [name], family)[0]?.address,
  }));
  const joined = joinGroups(single, family, pools);
  const sharedVips = sharedVipsOf({ ...planning, family }, joined);
  const formerHosts = formerHostsOf({ ...planning, family }, joined);
  const settled = new Set(sharedVips.map(({ vip }) => vip.name));
  const kept = groupBy(sharedVips, ({ recipient }) => recipient);
  const recipientOf = new Map(
    sharedVips.flatMap(({ recipient, leavers }) => leavers.map((one) => [one, recipient] as const)),
  );
  // A served Service that cannot get another address stays in the frontend that keeps its Vip, as a guest.
  const hostOf = ({ services }: Sharers) =>
    services.filter((one) => stays(one) && !isTakenIn(one, family)).flatMap((one) => recipientOf.get(one) ?? [])[0];
  const byHost = groupBy(joined, (sharers) =>
    kept.has(sharers) ? sharers : (formerHosts.get(sharers) ?? hostOf(sharers) ?? sharers),
  );
  return [...byHost].map(([host, all]): PlannedFrontend => {
    const groups = all.flatMap((sharers) => sharers.groups);
    const guests = all.flatMap((sharers) => (sharers === host ? [] : sharers.services.map(withoutRequest)));
    const stored = () => [
      ...(kept.get(host) ?? []).flatMap(({ vip }) => (site.hasVip(vip.name) && site.vipAt(vip.address)) || []),
      ...vipsOf(site, groups, family).filter(({ name }) => !settled.has(name)),
    ];
    // Prefer the Vip with the shared address, so that a joining Service's old Vip cannot displace its users.
    const shared = stored().filter((vip) => vip.address === host.address);
    const leavers = host.services.filter((service) => recipientOf.has(service) && !stays(service));
    const placed = host.services.map((service) => (leavers.includes(service) ? { ...service, ingress: [] } : service));
    const input = { family, services: [...placed, ...guests], guests, stored: shared.length > 0 ? shared : stored() };
    const frontend = translate({ ...planning, ...input });
    const problems = new Map([...staying, ...frontend.problems]);
    for (const sharers of all)
      for (const one of sharers.services)
        if (formerHosts.has(sharers) || (stays(one) && recipientOf.has(one)))
          problems.set(one.key, cannotLeave(problems.get(one.key)));
    const movers = host.services.filter((service) => leavers.includes(service) || isMoving(planning, service, family));
    return { ...frontend, problems, family, groups, movers, stored };
  });
}

const withoutRequest = (service: Service): Service => ({ ...service, addresses: [], addressPool: null });

/** Applies the new Vips of moving Services, and leaves their old Vips. Returns the Services that cannot move. */
async function tryMoves(planning: Planning, frontends: readonly PlannedFrontend[]): Promise<Staying> {
  const moves = frontends
    .filter(({ movers }) => movers.length > 0)
    .map((frontend) => ({ ...frontend, attempts: frontend.attempts.filter(({ rank }) => rank !== "fallback") }));
  const impossible = moves.flatMap(({ movers, problems }) =>
    [...problems].filter(([key]) => movers.some((service) => service.key === key)),
  );
  if (moves.length === 0 || impossible.length > 0) return new Map(impossible);
  await restoreFormer(planning.site, [...planning.otherClaims, ...frontends]);
  const allocationOf = await tryAttempts(planning.site, moves);
  return new Map(moves.flatMap((move) => refusalsOf(planning, move, allocationOf)));
}

function refusalsOf(planning: Planning, move: PlannedFrontend, allocationOf: Allocations): [string, Problem][] {
  const allocation = allocationOf(move);
  return (allocation.accepted === null ? move.movers : []).flatMap((service) => {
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
  // A Service whose sharing key differs from that of the Vip's group has no right to the Vip.
  if (!vip || !planning.cluster.peersOf(service).some((peer) => groupOf(planning.owner, peer) === vip.group))
    return false;
  const request = requestOf(service, family);
  return "reason" in request || !fulfils(vip, request, planning);
}

const vipsOf = (site: SiteView, groups: readonly string[], family: AddressFamily): readonly StoredVip[] =>
  groups.flatMap((group) => site.vipsOf(group)).filter((vip) => isOfFamily(vip, family));

export function outcomeOf(
  planning: Planning,
  frontend: PlannedFrontend,
  allocation: Allocation,
  service: Service,
): Outcome {
  const { served, problems, family } = frontend;
  const { accepted } = allocation;
  const isServed = served.has(service.key);
  // After a refusal the stored Vip is unchanged, and serves the Services that have its address in their status.
  const vip = (isServed ? frontend.stored() : []).find(({ name, address }) =>
    accepted === null ? hasAddress(service, address) : name === accepted.vipName,
  );
  const own = problems.get(service.key) ?? null;
  const ofSite = isServed ? (refusalOf(planning, frontend, allocation, service) ?? problemOf(allocation, vip)) : null;
  const former = vip === undefined ? formerAddress(service, family) : undefined;
  if (former === undefined) return { family, address: vip?.address ?? null, use: "served", problem: own ?? ofSite };
  const problem = own ?? (ofSite && notServed(service, former, ofSite));
  return { family, address: former, use: planning.site.vipAt(former) === undefined ? "unused" : "taken", problem };
}
