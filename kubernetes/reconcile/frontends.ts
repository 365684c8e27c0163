/**
 * The frontends of a pass. A Service that asks to leave or join a shared address is tried at its new place first. If
 * that fails, it is planned as if it had not asked, and so keeps its address and ports (P2 in `translate/placement`).
 */
import type { AddressFamily } from "../../lib/core/address.js";
import { type Frontend, type FrontendInput, translate } from "../translate/frontend.js";
import { groupOf } from "../translate/owner.js";
import { awaitedAddress, formerAddress, fulfils, hasAddress, type Problem, requestOf } from "../translate/placement.js";
import type { Service } from "../translate/resources.js";
import { joinGroups, keyOfSharing, type Sharers, sharingProblem } from "../translate/sharing.js";
import type { Outcome } from "../translate/status.js";
import type { ClusterView } from "./cluster-view.js";
import type { SiteView, StoredVip } from "./site-view.js";
import { problemOf, restoreFormer, type Trial, tryAttempts } from "./trials.js";

/** A frontend, and what has become of it. */
export interface Progress extends Frontend, Trial, Omit<Sharers, "address"> {
  readonly family: AddressFamily;
}

export interface Planning extends Omit<FrontendInput, "family" | "services" | "stored"> {
  readonly cluster: ClusterView;
  readonly site: SiteView;
  /** The Services to serve, by their group. */
  readonly groups: ReadonlyMap<string, readonly Service[]>;
  readonly otherTrials: readonly Trial[];
}

/** The reason why each Service cannot move, by its key. */
type Staying = ReadonlyMap<string, Problem>;

export async function planFrontends(planning: Planning, family: AddressFamily): Promise<readonly Progress[]> {
  for (let staying: Staying = new Map(); ;) {
    const frontends = frontendsOf(planning, family, staying);
    const failed = await tryMoves(planning, frontends);
    if (failed.size === 0) return frontends;
    staying = new Map([...staying, ...failed]);
  }
}

function frontendsOf(planning: Planning, family: AddressFamily, staying: Staying): readonly Progress[] {
  const { site, pools } = planning;
  const single = [...planning.groups].map(([name, services]) => ({
    name,
    services: services
      .filter(({ families }) => families.includes(family))
      .map((service) => (staying.has(service.key) ? { ...service, addresses: [], addressPool: null } : service)),
    address: vipsOf(site, [name], family)[0]?.address,
  }));
  const joined = joinGroups(single, family, pools);
  const heirs = heirsOf(joined, site);
  return joined.map((sharers): Progress => {
    const { groups, services, address } = sharers;
    const stored = () => {
      const inherited = heirs.get(address ?? "") === sharers ? site.vipAt(address ?? "") : undefined;
      const own = vipsOf(site, groups, family).filter((vip) => !heirs.has(vip.address));
      return inherited === undefined ? own : [inherited, ...own];
    };
    // The former Vip of a Service that joins must not let it displace those that have the address.
    const shared = stored().filter((vip) => vip.address === address);
    const frontend = translate({ ...planning, family, services, stored: shared.length > 0 ? shared : stored() });
    const problems = new Map([...staying, ...frontend.problems]);
    return { ...frontend, problems, family, groups, services, stored, accepted: null, refusal: null };
  });
}

/** Gives the Services that move their new places, and takes nothing from the present ones. */
async function tryMoves(planning: Planning, frontends: readonly Progress[]): Promise<Staying> {
  const moves = frontends.flatMap((frontend) => {
    const services = frontend.services.filter((service) => isMoving(planning, service, frontend.family));
    if (services.length === 0) return [];
    return { ...frontend, services, attempts: frontend.attempts.filter(({ rank }) => rank !== "fallback") };
  });
  const failures = (hasFailed: (move: Progress, service: Service) => boolean): Staying =>
    new Map(
      moves.flatMap((move) =>
        move.services.flatMap((service) => {
          const problem = hasFailed(move, service) ? outcomeOf(planning, move, service).problem : null;
          return problem === null ? [] : [[service.key, problem] as const];
        }),
      ),
    );
  const impossible = failures(({ problems }, { key }) => problems.has(key));
  if (moves.length === 0 || impossible.size > 0) return impossible;
  await restoreFormer(planning.site, [...planning.otherTrials, ...frontends]);
  await tryAttempts(planning.site, moves);
  return failures(({ accepted }) => accepted === null);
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
function heirsOf(joined: readonly Sharers[], site: SiteView): ReadonlyMap<string, Sharers> {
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

export function outcomeOf({ cluster, pools }: Planning, frontend: Progress, service: Service): Outcome {
  const { accepted, served, problems, family, refusal } = frontend;
  const own = problems.get(service.key) ?? null;
  const awaited = frontend.stored().length === 0 ? awaitedAddress(service, family, pools) : null;
  if (!served.has(service.key)) return { address: own && awaited, problem: own };
  // After a refusal the stored Vip serves as before: those Services that it had.
  const vip = frontend
    .stored()
    .find(({ name, address }) => (accepted === null ? hasAddress(service, address) : name === accepted.vipName));
  const unshared = refusal === null ? null : sharingProblem(service, cluster.peersOf(service), family, pools);
  return { address: vip?.address ?? awaited, problem: own ?? unshared ?? problemOf(frontend, vip) };
}
