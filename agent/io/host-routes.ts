/**
 * Derives the routes of a host's packets from the kernel's view, for `agent/kernel/bpf/host-routes.h`. From the most
 * specific:
 *
 *     this server's addresses, and its backends' locators    back into this server
 *     routes and subnets of the main table                   as the kernel has them
 *     everything else, from a further subnet with VIPs       the default route of the server's own address there
 *     everything else                                        the uplink's default route; without one, that of any NIC
 *
 * A router in the settings replaces all other routers of its family.
 *
 * (R1) Only interfaces that lead to a router, a MUX or a subnet with VIPs count. A backend therefore cannot bypass the
 *      agent and the server's firewall to reach another backend or an unrelated container of this server.
 * (R2) A next hop without carrier, or one that does not answer, is left out while the route has another one.
 * (R3) Packets of this server itself and of routed backends reach the programs only after Linux has resolved the router
 *      that it chose. Linux skips a silent router only with `fib_multipath_use_neigh`, which the agent does not set.
 */
import { familyOf } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { type Hop, ROUTES_MAX, type RouteTable } from "../kernel/host-route-maps.js";
import type { FollowedPath, HostNetwork } from "../../lib/linux/network/host-network.js";
import { avoidsSilentRouters } from "../kernel/network/interfaces.js";
import { networkOf } from "../kernel/network/local-destinations.js";
import { readMainTable, type TableRoute } from "../kernel/network/main-table.js";
import { macOf } from "../../lib/linux/network/neighbour.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { ELSEWHERE, type NetworkView } from "../../lib/linux/network/network-view.js";
import { type Candidate, candidatesOf, type PathQuery } from "../../lib/linux/network/path.js";
import { addressWords } from "../../lib/packet/address-words.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import type { Clock, Log } from "../../lib/runtime/env.js";
import type { LinuxIoConfig } from "../config.js";
import { ingressNics } from "./ingress-nics.js";
import { ALL_ADDRESSES, hostPrefix, parsePrefix, prefixContains } from "../../lib/core/prefix.js";
import { shellWord } from "../../lib/core/quoting.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { HairpinRoutes, servedIn, type ServedVip } from "./hairpin-routes.js";
import { UnroutedSubnets } from "./unrouted-subnets.js";
import { useLocalArpSource } from "../kernel/network/arp-source.js";

/** Maximum number of the kernel's routes that are read. The rest of the map is for addresses and locators. */
export const TABLE_MAX = ROUTES_MAX - 4_096;
/** The table is read again at the earliest after this multiple of the time that reading it took. */
const PAUSE_FACTOR = 20;
/** Time in ms after which the table is read although no change was announced: the kernel does not announce all. */
const REREAD_MS = 10_000;
/** Maximum number of routers probed by ARP or NDP every second. Further routers are left to the kernel. */
const WATCHED_MAX = 64;
const NOWHERE: AddressWords = [0, 0, 0, 0];

type Family = keyof typeof ALL_ADDRESSES;

export interface RouteInput {
  readonly uplink: Link;
  /** Indexes of the interfaces that lead only to backends. */
  readonly backendInterfaces: ReadonlySet<number>;
  /** Locators of the backends that are reachable only through the agent. */
  readonly locators: readonly IpAddress[];
  readonly muxes: readonly IpAddress[];
  /** Subnets with VIPs at further interfaces of the MUXes. */
  readonly vipSubnets: readonly string[];
  /** This host's VIPs in `vipSubnets`. */
  readonly served: readonly ServedVip[];
  /** True if the host has IPv6 DIPs, so that a silent IPv6 router is a problem. */
  readonly needsIpv6: boolean;
  /** NICs with the programs for this server's own traffic; empty if it is no DIP and has no routed backends. */
  readonly serverNics: readonly Link[];
}

export interface RoutePlan extends RouteTable {
  /** Further NICs that lead to a MUX, and on which tunnel packets may therefore arrive. */
  readonly otherWires: readonly Link[];
  /** Why the default route is unusable; null: it works, or the server has never had one. */
  readonly problem: string | null;
  /** Warnings about sysctls that the server's own traffic needs, as for silent routers (R3). One sentence each. */
  readonly warnings: readonly string[];
  /** Prefixes to report as unreachable: `vipSubnets` without a specific route, and lost default routes. */
  readonly unrouted: readonly string[];
}

/** A next hop, with the hardware address of its router if that is known. */
type NextHop = Omit<Candidate, "address"> & {
  readonly address: IpAddress | null;
  readonly mac?: string;
  readonly isForced?: boolean;
};

interface DefaultRoute {
  readonly nextHops: readonly NextHop[];
  readonly problem: string | null;
}

const NO_ROUTE: DefaultRoute = { nextHops: [], problem: null };

export interface HostRoutesOptions {
  readonly config: Pick<LinuxIoConfig, "given">;
  readonly network: HostNetwork;
  readonly clock: Clock;
  readonly log: Log;
  /** Called when a router has begun or ceased to answer. */
  readonly changed: () => void;
}

/** True for an interface with Ethernet frames that no process of this product has created. */
export const isNic = ({ name, mac }: Link): boolean => mac.length === 17 && name !== "lo" && !isOurs(name);

const isOurs = (interfaceName: string): boolean => interfaceName.startsWith("ananta-");

export class HostRoutes {
  readonly #options: HostRoutesOptions;
  /** Paths whose routers are watched, by their query. */
  #followed = new Map<string, FollowedPath>();
  #followedBefore = new Map<string, FollowedPath>();
  /** Null: the table is too large. */
  #table: readonly TableRoute[] | null = [];
  #hadDefault = false;
  readonly #hairpinRoutes = new HairpinRoutes();
  readonly #unrouted = new UnroutedSubnets();
  #read = { version: "", atMs: -Infinity, pauseMs: 0 };

  constructor(options: HostRoutesOptions) {
    this.#options = options;
  }

  /** Computes the current routes. Also sets the hairpin routes and `arp_announce` for VIPs in further subnets. */
  plan(input: RouteInput): RoutePlan {
    const { uplink, locators, muxes, backendInterfaces } = input;
    const { view } = this.#options.network;
    this.#followedBefore = this.#followed;
    this.#followed = new Map();
    const otherWires = [
      ...new Set(muxes.flatMap((destination) => view.route({ destination })?.hops ?? []).map((hop) => hop.link)),
    ]
      .flatMap((index) => view.linkAt(index) ?? [])
      .filter((link) => link.index !== uplink.index && isNic(link) && !backendInterfaces.has(link.index));
    const ipv4 = this.#defaultRoute("ipv4", input);
    const ipv6 = this.#defaultRoute("ipv6", input);
    const routes = new Map<string, readonly Hop[]>([
      [ALL_ADDRESSES.ipv4, hopsOf(ipv4.nextHops, "ipv4")],
      [
        ALL_ADDRESSES.ipv6,
        hopsOf(ipv6.nextHops.length > 0 ? ipv6.nextHops : ipv4.nextHops.filter((nextHop) => nextHop.isRouter), "ipv6"),
      ],
    ]);
    const links = [uplink, ...otherWires, ...[...ipv4.nextHops, ...ipv6.nextHops].map((nextHop) => nextHop.link)];
    const intoServer: Hop = { ...byFrame(uplink, uplink.mac), kind: "into-server", mtuBytes: 0xffff, isForced: true };
    const table = this.#mainTable(uplink) ?? this.#subnets();
    this.#hairpinRoutes.keep(input.served, uplink, table, view);
    const toClients = input.vipSubnets.map((subnet) => linksTo(subnet, table, view));
    links.push(...toClients.flat().filter(({ index }) => !backendInterfaces.has(index)));
    const hasRoute = new Map([
      [ALL_ADDRESSES.ipv4, ipv4.nextHops.some(({ link }) => link.hasCarrier)],
      [ALL_ADDRESSES.ipv6, ipv6.nextHops.some(({ link }) => link.hasCarrier)],
      ...input.vipSubnets.map((subnet, at) => [subnet, toClients[at]?.length !== 0] as const),
    ]);
    const unrouted = this.#unrouted.update(hasRoute, this.#options.clock.nowMs());
    const outer = this.#addTable(routes, table, new Set(links.map((link) => link.index)), input, intoServer);
    const own = view.addresses
      .filter(({ link, isGlobal }) => isGlobal && outer.has(link))
      .map(({ address }) => address);
    for (const address of [...own, ...locators]) routes.set(hostPrefix(address), [intoServer]);
    const sourceRoutes = this.#sourceRoutes(input);
    for (const path of this.#followedBefore.values()) path.stop();
    this.#followedBefore.clear();
    const nics = new Set(input.serverNics.map(({ index }) => index));
    const defaults = new Map(
      Object.values(ALL_ADDRESSES).map((all) => [all, routes.get(all)!.map((hop) => hop.interface)]),
    );
    const vips = linksOfVips(input, toClients);
    const ingress = ingressNics({ uplink, nics: input.serverNics, outer, table, defaults, vips }, view);
    this.#hadDefault ||= ipv4.nextHops.length > 0;
    const problem = this.#hadDefault && ipv4.nextHops.length === 0 ? "the default route is gone" : ipv4.problem;
    const ofIpv6 = input.needsIpv6 ? ipv6.problem : null;
    const warnings = nics.size > 0 ? [...this.#silentRouters(uplink, table)] : [];
    for (const link of new Set(toClients.flat()))
      if (link.index !== uplink.index && nics.has(link.index) && !useLocalArpSource(link))
        warnings.push(
          `clients at ${link.name} may ignore its ARP; run: sysctl -w net/ipv4/conf/${shellWord(link.name)}/arp_announce=2`,
        );
    return { routes, sourceRoutes, intoServer, ingress, otherWires, problem: problem ?? ofIpv6, warnings, unrouted };
  }

  stop(): void {
    for (const path of this.#followed.values()) path.stop();
    this.#followed.clear();
  }

  #routerOf(family: Family): IpAddress | undefined {
    const { given } = this.#options.config;
    return family === "ipv4" ? given?.router : given?.routerIpv6;
  }

  #defaultRoute(family: Family, { uplink, backendInterfaces }: RouteInput): DefaultRoute {
    const { view } = this.#options.network;
    const facts = view.facts(uplink.index);
    const router = this.#routerOf(family);
    const anywhere: PathQuery = { destination: ELSEWHERE[family], source: facts?.[family][0] };
    // In an IPv6 look-up with a source address, the kernel treats the interface only as a hint.
    const bySource: PathQuery = { ...anywhere, interface: uplink.name, router };
    const byUplink = candidatesOf(bySource, view).hops.length > 0 ? bySource : { ...bySource, source: undefined };
    const ofKernel = candidatesOf(anywhere, view).hops;
    const isShared = ofKernel.some(({ link }) => link.index === uplink.index);
    const queries = router !== undefined ? [byUplink] : isShared ? [anywhere] : [byUplink, anywhere];
    const options = queries
      .map((query) => this.#routeOf(query, backendInterfaces))
      .filter(({ nextHops }) => nextHops.length > 0);
    const { nextHops, problem } = options.find((option) => option.problem === null) ?? options[0] ?? NO_ROUTE;
    const isForced = ofKernel.some((hop) => hop.isRouter && !nextHops.some(({ address }) => address === hop.address));
    return { nextHops: nextHops.map((nextHop) => ({ ...nextHop, isForced })), problem };
  }

  /** Returns the default routes of those subnets with VIPs that have a router of their own. */
  #sourceRoutes({ uplink, vipSubnets, backendInterfaces }: RouteInput): ReadonlyMap<string, readonly Hop[]> {
    const { view } = this.#options.network;
    const routes = new Map<string, readonly Hop[]>();
    for (const subnet of vipSubnets) {
      const family = familyOfPrefix(subnet);
      const own = view.addressNear(subnet.split("/")[0] as IpAddress);
      if (own === null || own.link === uplink.index || this.#routerOf(family) !== undefined) continue;
      const { nextHops } = this.#routeOf({ destination: ELSEWHERE[family], source: own.address }, backendInterfaces);
      const there = nextHops.filter(({ link }) => link.index === own.link);
      if (there.length > 0) routes.set(subnet, hopsOf(there, family));
    }
    return routes;
  }

  #routeOf(query: PathQuery, without: ReadonlySet<number>): DefaultRoute {
    const hops = candidatesOf(query, this.#options.network.view).hops.filter(({ link }) => !without.has(link.index));
    if (hops.length === 0 || !hops.every((hop) => hop.isRouter))
      return { nextHops: hops.map((hop) => (hop.isRouter ? hop : { ...hop, address: null })), problem: null };
    const path = this.#follow(query).current;
    const live = path.hops.filter(({ link }) => !without.has(link.index)).map((hop) => ({ ...hop, isRouter: true }));
    return { nextHops: live.length > 0 ? live : hops, problem: path.problem }; // (R2)
  }

  /** Adds the routes of the main table. Returns `outer` and the further interfaces that lead to a router (R1). */
  #addTable(
    routes: Map<string, readonly Hop[]>,
    all: readonly TableRoute[],
    outer: Set<number>,
    input: RouteInput,
    intoServer: Hop,
  ): ReadonlySet<number> {
    const { view } = this.#options.network;
    const table = all.filter(
      ({ prefix, route }) =>
        !prefix.startsWith("fe80:") &&
        (this.#routerOf(familyOfPrefix(prefix)) === undefined ||
          route?.hops.every((hop) => hop.gateway === null) === true),
    );
    for (const { link, gateway } of table.flatMap(({ route }) => route?.hops ?? []))
      if (gateway !== null && !input.backendInterfaces.has(link)) outer.add(link);
    for (const { prefix, route } of table) {
      if (routes.has(prefix)) continue; // an earlier route to this prefix has a lower metric
      const nextHops = (route?.hops ?? []).flatMap(({ link: index, gateway, weight, isDead }): NextHop[] => {
        const link = view.linkAt(index);
        if (link === null || isDead || !link.isUp || !link.hasCarrier) return [];
        const mtuBytes = Math.min(link.mtuBytes, route?.mtuBytes ?? Infinity);
        return [{ link, address: gateway, isRouter: gateway !== null, weight, mtuBytes }];
      });
      const usable = nextHops.filter(({ link }) => outer.has(link.index));
      if (nextHops.some(({ link }) => isOurs(link.name))) routes.set(prefix, [intoServer]); // a VIP of the local MUX
      else if (route === null) routes.set(prefix, []);
      else if (usable.length > 0) routes.set(prefix, hopsOf(this.#answering(usable), familyOfPrefix(prefix)));
    }
    return outer;
  }

  /** Omits next hops whose router does not answer (R2). The probes also detect a router's new MAC within seconds. */
  #answering(nextHops: readonly NextHop[]): readonly NextHop[] {
    const live = nextHops.filter(({ address, link }) => {
      if (address === null) return true;
      const query = { destination: address, interface: link.name };
      const isWatched = this.#followed.size < WATCHED_MAX || this.#followed.has(JSON.stringify(query));
      return !isWatched || this.#follow(query).current.problem === null;
    });
    return live.length > 0 && live.length < nextHops.length
      ? live.map((nextHop) => ({ ...nextHop, isForced: true }))
      : nextHops;
  }

  /** Returns a sentence for each silent router of a multipath route of IPv4, unless Linux avoids it (R3). */
  #silentRouters(uplink: Link, table: readonly TableRoute[]): readonly string[] {
    const { network } = this.#options;
    const source = network.view.facts(uplink.index)?.ipv4[0];
    const specific = table.filter(({ prefix }) => familyOfPrefix(prefix) === "ipv4").map(({ route }) => route);
    const silent = [network.view.route({ destination: ELSEWHERE.ipv4, source }), ...specific]
      .flatMap((route) => (route !== null && route.hops.length > 1 ? route.hops : []))
      .flatMap(({ link, gateway, isDead }) => (gateway && !isDead && network.isSilent(link, gateway) ? [gateway] : []));
    if (silent.length === 0 || avoidsSilentRouters()) return [];
    return [...new Set(silent)].map(
      (router) =>
        `router ${router} does not answer, and Linux still gives it a share of this server's own packets; ` +
        "run: sysctl -w net.ipv4.fib_multipath_use_neigh=1",
    );
  }

  #follow(query: PathQuery): FollowedPath {
    const { network, changed } = this.#options;
    const key = JSON.stringify(query);
    const path = this.#followed.get(key) ?? this.#followedBefore.get(key) ?? network.follow(query, changed);
    this.#followedBefore.delete(key);
    this.#followed.set(key, path);
    return path;
  }

  #mainTable(uplink: Link): readonly TableRoute[] | null {
    const { network, clock, log } = this.#options;
    const version = `${network.routeChanges} ${uplink.index} ${network.view.addresses.length}`;
    const startMs = clock.nowMs();
    const ageMs = startMs - this.#read.atMs;
    if (ageMs < this.#read.pauseMs || (version === this.#read.version && ageMs < REREAD_MS)) return this.#table;
    const table = readMainTable(TABLE_MAX);
    if (table === null && this.#table !== null)
      log.warn("the server has too many routes; backends use only its subnets and default routes", {
        routesMax: TABLE_MAX,
      });
    this.#table = table;
    // Rate-limit only large tables. A small one reads slowly only on a busy server, and its changes must apply at once.
    const isLarge = table === null || table.length > TABLE_MAX / 16;
    this.#read = { version, atMs: startMs, pauseMs: isLarge ? (clock.nowMs() - startMs) * PAUSE_FACTOR : 0 };
    return table;
  }

  #subnets(): readonly TableRoute[] {
    return this.#options.network.view.addresses.map(({ link, address, prefixLength }) => ({
      prefix: networkOf(`${address}/${prefixLength}`)!, // the kernel has valid addresses
      metric: 0,
      route: { isLocal: false, mtuBytes: null, hops: [{ link, gateway: null, weight: 1, isDead: false }] },
    }));
  }
}

/** Returns the working interfaces of the most specific route that covers a subnet. */
function linksTo(subnet: string, table: readonly TableRoute[], view: NetworkView): readonly Link[] {
  const [address, length] = subnet.split("/") as [IpAddress, string];
  let best: { readonly length: number; readonly route: TableRoute["route"] } = { length: -1, route: null };
  for (const { prefix: text, route } of table) {
    const prefix = parsePrefix(text);
    if (
      prefix !== null &&
      route?.hops.every(({ isDead }) => isDead) !== true && // the kernel skips a route without a live hop
      prefix.length > best.length &&
      prefix.length <= Number(length) &&
      prefixContains(prefix, address)
    )
      best = { length: prefix.length, route };
  }
  return (best.route?.hops ?? []).flatMap(({ link }) => view.linkAt(link) ?? []).filter(({ hasCarrier }) => hasCarrier);
}

/** Returns the interface indexes towards each VIP's subnet. `toSubnets`: the interfaces for each of `vipSubnets`. */
function linksOfVips(
  { vipSubnets, served }: RouteInput,
  toSubnets: readonly (readonly Link[])[],
): ReadonlyMap<IpAddress, readonly number[]> {
  const subnets = vipSubnets.map((subnet) => parsePrefix(subnet)!); // the Managers checked them
  const linksAt = (vip: IpAddress) => toSubnets[subnets.findIndex((subnet) => prefixContains(subnet, vip))] ?? [];
  return new Map(served.map(({ vip }) => [vip, linksAt(vip).map(({ index }) => index)]));
}

/** Extracts the MUXes' addresses and VIP subnets from a host's items, and the host's VIPs in those subnets. */
export function muxesIn(items: readonly HostItem[]): Pick<RouteInput, "muxes" | "vipSubnets" | "served"> {
  const muxes = items.filter((item) => item.kind === "mux");
  const vipSubnets = [...new Set(muxes.flatMap(({ subnets = [] }) => subnets))].sort();
  return {
    muxes: muxes.flatMap(({ address, addressIpv6 }) => [address, addressIpv6 ?? []].flat()),
    vipSubnets,
    served: servedIn(vipSubnets, items),
  };
}

const familyOfPrefix = (prefix: string): Family => (prefix.includes(":") ? "ipv6" : "ipv4");

/** Returns the hops for packets of this family. */
function hopsOf(nextHops: readonly NextHop[], family: Family): readonly Hop[] {
  return nextHops.flatMap(({ link, address, mac = "", mtuBytes, weight, isForced = false }): Hop[] => {
    const hop = { interface: link.index, mtuBytes, weight, isForced };
    if (address === null) return [{ ...hop, kind: "on-link", to: NOWHERE }];
    // The kernel cannot send an IPv6 packet to an IPv4 neighbour.
    if (family === "ipv6" && familyOf(address) === "ipv4") return mac === "" ? [] : [{ ...byFrame(link, mac), ...hop }];
    return [{ ...hop, kind: `router-${familyOf(address)}`, to: addressWords(address)! }]; // the kernel's are valid
  });
}

function byFrame(link: Link, mac: string): Hop {
  const frame = new DataView(Uint8Array.of(...macOf(mac), ...macOf(link.mac), ...new Uint8Array(12)).buffer);
  const to: AddressWords = [frame.getInt32(0), frame.getInt32(4), frame.getInt32(8), 0];
  return { kind: "by-frame", interface: link.index, to, mtuBytes: link.mtuBytes, weight: 1 };
}
