/** The next hops that lead to a destination at this moment: the kernel's route, its interfaces and its neighbours. */
import type { IpAddress } from "../../core/brands.js";
import type { NeighbourResolver } from "./neighbour-resolver.js";
import type { Link } from "./netlink-messages.js";
import type { Route } from "./netlink-routes.js";
import { ELSEWHERE, type NetworkView } from "./network-view.js";

export interface PathQuery {
  /** `ELSEWHERE.ipv4` and `ELSEWHERE.ipv6` ask for the default route. */
  readonly destination: IpAddress;
  /** An address of this server, for policy rules that select by source. */
  readonly source?: IpAddress | undefined;
  /** Name of an interface. Only next hops on it count. */
  readonly interface?: string | undefined;
  /** Router on `interface` that replaces the kernel's choice, unless the destination is local or on the link. */
  readonly router?: IpAddress | undefined;
}

export interface NextHop {
  readonly link: Link;
  /** The router, or the destination itself if it is on the link. */
  readonly address: IpAddress;
  /** Hardware address as text; empty if the interface uses none. */
  readonly mac: string;
  /** The smaller of the interface's and the route's MTU. */
  readonly mtuBytes: number;
  /** Share in a multipath route, from 1. */
  readonly weight: number;
}

export interface Path {
  /** "local": an address of this server, without hops. "direct": on the link. "none": there is no route. */
  readonly kind: "local" | "direct" | "routed" | "none";
  /** True if no more specific route than a default route leads there. */
  readonly isDefault?: boolean;
  /** Hops whose interface has a carrier and whose neighbour answers, in a stable order. */
  readonly hops: readonly NextHop[];
  /** Why packets cannot be sent. Null: they can, or a neighbour is still being resolved, for some 100 ms. */
  readonly problem: string | null;
}

/** A next hop that the route names, usable or not. */
export interface Candidate extends Omit<NextHop, "mac"> {
  readonly isRouter: boolean;
}

/** The part of a path that the routing table decides. */
export interface Candidates extends Omit<Path, "hops"> {
  readonly hops: readonly Candidate[];
}

export function candidatesOf(query: PathQuery, view: NetworkView): Candidates {
  const none = (problem: string): Candidates => ({ kind: "none", hops: [], problem });
  const { destination, interface: name } = query;
  const only = name === undefined ? undefined : view.linkNamed(name);
  if (only === null) return none(`there is no interface ${name ?? ""}`);
  const route = routeOf(query, only, view);
  if (route?.isLocal === true) return { kind: "local", hops: [], problem: null };
  const hops = (route?.hops ?? []).flatMap(({ link: index, gateway, weight, isDead }): Candidate[] => {
    const link = view.linkAt(index);
    if (link === null || isDead || (only !== undefined && link !== only)) return [];
    const mtuBytes = Math.min(link.mtuBytes, route?.mtuBytes ?? Infinity);
    return [{ link, address: gateway ?? destination, isRouter: gateway !== null, weight, mtuBytes }];
  });
  const kind = hops.some((hop) => hop.isRouter) ? "routed" : "direct";
  if (hops.length > 0) return { kind, isDefault: route?.isDefault === true, hops, problem: null };
  const isDefault = destination === ELSEWHERE.ipv4 || destination === ELSEWHERE.ipv6;
  const missing = isDefault ? "there is no default route" : `there is no route to ${destination}`;
  return none(only === undefined ? missing : (linkProblem(only) ?? `${missing} through ${only.name}`));
}

function routeOf({ destination, source, router }: PathQuery, link: Link | undefined, view: NetworkView): Route | null {
  const best = view.route({ destination, source });
  if (link === undefined || best?.isLocal === true) return best;
  const isThrough = best?.hops.some((hop) => hop.link === link.index && !hop.isDead) === true;
  const route = isThrough ? best : view.route({ destination, source, link: link.index });
  if (router === undefined || route?.hops.some((hop) => hop.gateway === null) === true) return route;
  return { isLocal: false, hops: [{ link: link.index, gateway: router, weight: 1, isDead: false }], mtuBytes: null };
}

export function linkProblem({ name, isUp, hasCarrier }: Link): string | null {
  if (!isUp) return `${name} is down`;
  return hasCarrier ? null : `${name} has no carrier`;
}

export function pathOf(candidates: Candidates, neighbours: Pick<NeighbourResolver, "stateOf">): Path {
  const hops: NextHop[] = [];
  const problems: string[] = [];
  for (const { isRouter, ...hop } of candidates.hops) {
    const { link, address } = hop;
    const { mac, isSilent } = neighbours.stateOf(link.index, address);
    const silence = `${isRouter ? "router " : ""}${address} does not answer on ${link.name}`;
    const problem = linkProblem(link) ?? (isSilent ? silence : null);
    if (problem !== null) problems.push(problem);
    else if (mac !== null || link.isWithoutArp === true) hops.push({ ...hop, mac: mac ?? "" });
  }
  const isBroken = problems.length > 0 && problems.length === candidates.hops.length;
  return { ...candidates, hops, problem: isBroken ? [...new Set(problems)].join("; ") : candidates.problem };
}
