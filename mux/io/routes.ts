/**
 * Keeps the next hops of a MUX's packets in step with the kernel's routing table. `bpf_fib_lookup` cannot do this: it
 * refuses while forwarding is off, which is the default of Linux.
 *
 *     first packet to a host or peer -> its path is followed -> hop table <- programs and process, for each packet
 *                                                               '-> number of the route, into the records of its DIPs
 *
 * (R1) Only routes to destinations that the MUX chooses are tracked. Answers to clients go to the interface's routers,
 *      and those to neighbours through the kernel.
 * (R2) A locator of the agent on this server is reached through that agent, unless the network leads back to it.
 * (R3) A default route of the MUX's interface beats a better one of another NIC, which usually is for management.
 * (R4) Routes to locators are resolved before their first packet, because the process may be stalled when it comes.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { parsePrefix, type Prefix, prefixContains } from "../../lib/core/prefix.js";
import { RecordTable } from "../../lib/dataplane/record-table.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { bareHop, type Hop, type HopTable, HOP_KIND } from "../kernel/hop-table.js";
import { ROUTES } from "../dataplane/table-sizes.js";
import type { LocalLocators } from "../../lib/linux/local-locators.js";
import type { FollowedPath, HostNetwork } from "../../lib/linux/network/host-network.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { ELSEWHERE } from "../../lib/linux/network/network-view.js";
import type { NextHop, Path, PathQuery } from "../../lib/linux/network/path.js";
import { formatWords } from "../../lib/packet/address-words.js";
import type { XdpIoConfig } from "../config.js";
import { type KernelRoutes, NO_ROUTE } from "../dataplane/offload/kernel-tables.js";

// Fixed routes, after NO_ROUTE.
const ROUTERS = 1;
const ROUTERS_IPV6 = 2;
const TURN_AROUND = 3;
const FIRST_DESTINATION = 4;

/** Interval in ms of `sweep`. An unused destination is deleted after one to two intervals. */
const IDLE_MS = 300_000;
/** Maximum number of new destinations that one call of `problem` or `followAhead` resolves. */
const TRIES_PER_SEARCH = 64;
/** Maximum number of DIPs resolved in advance (R4). Each may need one of Linux's default 1,024 neighbour entries. */
const AHEAD_MAX = 512;

interface Destination {
  readonly address: IpAddress;
  followed: FollowedPath;
  /** The next hops in use after R2 and R3, and the reason if there are none. */
  hops: readonly NextHop[];
  problem: string | null;
}

export interface RoutesOptions {
  readonly config: Pick<XdpIoConfig, "interface" | "ownAddress" | "ownAddressIpv6" | "fixed">;
  readonly network: Pick<HostNetwork, "follow" | "view">;
  readonly table: HopTable;
  /** Called after the hops of a route have changed. */
  readonly changed: () => void;
}

/** Calls `visit` with the locator of each DIP: the four words at `at`. */
export type Hosts = (visit: (words: Int32Array, at: number) => void) => void;

export class Routes implements KernelRoutes {
  onChange: KernelRoutes["onChange"] = null;
  readonly #options: RoutesOptions;
  readonly #records = new RecordTable(ROUTES - FIRST_DESTINATION);
  readonly #destinations = new Map<number, Destination>();
  /** 1 for routes that have had a packet since `#sweptMs`. */
  readonly #isUsed = new Uint8Array(ROUTES);
  #sweptMs: number | null = null;
  #link: Link | null = null;
  /** Indexes and MAC addresses of the MUX's and the agent's interface when the hop table was last written. */
  #links = "";
  /** Present name of the interface. */
  #name: string;
  #sources: readonly IpAddress[];
  #routers: readonly [ipv4: FollowedPath, ipv6: FollowedPath];
  #agent: { readonly interface: string; readonly locators: ReadonlySet<IpAddress> } | null = null;
  #subnets: { readonly of: object; readonly prefixes: readonly Prefix[] } | null = null;

  constructor(options: RoutesOptions) {
    this.#options = options;
    this.#name = options.config.interface;
    this.#sources = this.#presentSources();
    this.#routers = this.#followRouters();
    this.#writeAll();
  }

  /** Sets the MUX's interface; null: it is gone. Also follows its addresses, and the interface of the agent. */
  update(link: Link | null): void {
    const { view } = this.#options.network;
    const agentLink = view.linkNamed(this.#agent?.interface ?? "");
    const [name, sources] = [link?.name ?? this.#name, this.#presentSources()];
    const links = [link, agentLink].flatMap((each) => [each?.index, each?.mac]).join();
    const isSameQuery = name === this.#name && sources.join() === this.#sources.join();
    if (isSameQuery && links === this.#links) return;
    this.#links = links;
    this.#link = link;
    if (!isSameQuery) {
      this.#name = name;
      this.#sources = sources;
      const before = this.#followed();
      this.#routers = this.#followRouters();
      for (const [record, each] of this.#destinations) each.followed = this.#follow(record, each.address);
      for (const followed of before) followed.stop();
    }
    this.#writeAll();
  }

  set agent({ interface: name, locators }: LocalLocators) {
    this.#agent = { interface: name, locators: new Set(locators) };
    this.#writeAll();
  }

  /** Smallest MTU in bytes of the next hops in use. */
  get mtuBytes(): number {
    const all = this.#destinations.values().flatMap(({ hops }) => hops);
    return all.reduce((least, hop) => Math.min(least, hop.mtuBytes), Infinity);
  }

  find(a: number, b: number, c: number, d: number): number {
    const record = this.#records.find(a, b, c, d);
    return record === NOT_FOUND ? NO_ROUTE : record + FIRST_DESTINATION;
  }

  use(route: number): void {
    this.#isUsed[route] = 1;
  }

  /** Starts to track a new destination, and returns its route. If the table is full, returns the routers' route. */
  add(a: number, b: number, c: number, d: number, isIpv6: boolean): number {
    const record = this.#records.upsert(a, b, c, d);
    if (record === NOT_FOUND) return this.toClients(isIpv6);
    const address = formatWords(a, b, c, d);
    this.#destinations.set(record, { address, followed: this.#follow(record, address), hops: [], problem: null });
    this.#write(record);
    const route = record + FIRST_DESTINATION;
    this.use(route);
    this.onChange?.(a, b, c, d, route);
    return route;
  }

  /** Returns the route of answers to clients (R1). */
  toClients(isIpv6: boolean): number {
    return isIpv6 ? ROUTERS_IPV6 : ROUTERS;
  }

  /** True for an address in a subnet of the MUX's interface. A router need not send a packet back there. */
  isNeighbour(address: IpAddress): boolean {
    const addresses = this.#options.network.view.addressesAt(this.#link?.index ?? 0);
    if (this.#subnets?.of !== addresses) {
      const prefixes = addresses.flatMap((own) => parsePrefix(`${own.address}/${own.prefixLength}`) ?? []);
      this.#subnets = { of: addresses, prefixes };
    }
    return this.#subnets.prefixes.some((prefix) => prefixContains(prefix, address));
  }

  /** Returns the server's address in the VIP's subnet. The kernel routes the VIP's answers as if from that address. */
  sourceFor(vip: IpAddress): IpAddress | null {
    return this.#options.network.view.addressNear(vip)?.address ?? null;
  }

  /** Returns the route of test packets to VIPs: through the routers, or back to this MUX on a network without any. */
  toVips(isIpv6: boolean): number {
    return this.#routersOf(isIpv6).kind === "none" ? TURN_AROUND : this.toClients(isIpv6);
  }

  /** Returns null if some host has a route, or there are no hosts. Otherwise returns why one of them has none. */
  problem(hosts: Hosts): string | null {
    let problem: string | null = null;
    let hasRoute = false;
    let tries = TRIES_PER_SEARCH;
    hosts((words, at) => {
      if (hasRoute) return;
      const [a = 0, b = 0, c = 0, d = 0] = words.subarray(at, at + 4);
      let route = this.find(a, b, c, d);
      if (route === NO_ROUTE && tries-- > 0) route = this.add(a, b, c, d, false);
      const destination = this.#destinations.get(route - FIRST_DESTINATION);
      if (destination === undefined) return;
      this.use(route);
      hasRoute = destination.problem === null;
      problem ??= destination.problem;
    });
    return hasRoute ? null : problem;
  }

  /** Resolves the routes to locators before their first packet (R4). Call it every second. */
  followAhead(hosts: Hosts): void {
    let left = AHEAD_MAX;
    let tries = TRIES_PER_SEARCH;
    hosts((words, at) => {
      if (left-- <= 0) return;
      const [a = 0, b = 0, c = 0, d = 0] = words.subarray(at, at + 4);
      const route = this.find(a, b, c, d);
      if (route !== NO_ROUTE) this.use(route);
      else if (tries-- > 0) this.add(a, b, c, d, false);
    });
  }

  /** Forgets idle destinations. Call it from time to time. */
  sweep(nowMs: number): void {
    this.#sweptMs ??= nowMs;
    if (nowMs - this.#sweptMs < IDLE_MS) return;
    this.#sweptMs = nowMs;
    for (const [record, { followed }] of this.#destinations) {
      if (this.#isUsed[record + FIRST_DESTINATION] === 1) continue;
      const word = (which: number): number => this.#records.keyWord(record, which);
      this.onChange?.(word(0), word(1), word(2), word(3), NO_ROUTE);
      followed.stop();
      this.#destinations.delete(record);
      this.#records.remove(record);
    }
    this.#isUsed.fill(0);
  }

  stop(): void {
    for (const followed of this.#followed()) followed.stop();
  }

  #followed(): readonly FollowedPath[] {
    return [...this.#routers, ...[...this.#destinations.values()].map(({ followed }) => followed)];
  }

  #followRouters(): readonly [FollowedPath, FollowedPath] {
    const follow = (destination: IpAddress): FollowedPath =>
      this.#options.network.follow({ ...this.#query(destination), interface: this.#name }, () => this.#writeAll());
    return [follow(ELSEWHERE.ipv4), follow(ELSEWHERE.ipv6)];
  }

  #follow(record: number, address: IpAddress): FollowedPath {
    return this.#options.network.follow(this.#query(address), () => this.#write(record));
  }

  /**
   * Returns the addresses of the MUX that the server still has. The kernel refuses a route look-up from any other
   * source, and forwarding must continue until a new process with the new address is ready.
   */
  #presentSources(): readonly IpAddress[] {
    const { config, network } = this.#options;
    const present = new Set(network.view.addresses.map(({ address }) => address));
    return [config.ownAddress, config.ownAddressIpv6].flatMap((own) => (own !== null && present.has(own) ? [own] : []));
  }

  #query(destination: IpAddress): PathQuery {
    const { fixed } = this.#options.config;
    const isIpv6 = destination.includes(":");
    const source = this.#sources.find((address) => address.includes(":") === isIpv6);
    const router = isIpv6 ? fixed?.routerIpv6 : fixed?.router;
    return { destination, source, ...(router === undefined ? {} : { router, interface: this.#name }) };
  }

  /** Without a default route of their own, IPv6 packets go to the routers of IPv4. */
  #routersOf(isIpv6: boolean): Path {
    const [ipv4, ipv6] = this.#routers;
    return isIpv6 && ipv6.current.kind !== "none" ? ipv6.current : ipv4.current;
  }

  #writeAll(): void {
    const { table, changed } = this.#options;
    for (const isIpv6 of [false, true]) {
      const { hops } = this.#routersOf(isIpv6);
      table.set(
        this.toClients(isIpv6),
        hops.length === 0 ? [bareHop(HOP_KIND.stack)] : hops.map((hop) => this.#hop(hop)),
      );
    }
    table.set(TURN_AROUND, [hopToItself(this.#link, HOP_KIND.other)]);
    for (const record of this.#destinations.keys()) this.#write(record);
    changed();
  }

  #write(record: number): void {
    const { table, network, changed } = this.#options;
    const destination = this.#destinations.get(record)!; // only existing destinations are followed
    const route = record + FIRST_DESTINATION;
    const { address, followed } = destination;
    const leavesHere = followed.current.hops.some(({ link }) => link.index === this.#link?.index);
    // A packet sent directly to a backend on the interface's own link, such as a bridge, would bypass the agent.
    const comesBack = leavesHere && followed.current.kind === "routed";
    if (this.#agent?.locators.has(address) === true && !comesBack) {
      table.set(route, [hopToItself(network.view.linkNamed(this.#agent.interface), HOP_KIND.agent)]); // (R2)
      destination.hops = [];
      destination.problem = null;
    } else {
      const { kind, hops, problem } = leavesHere ? followed.current : this.#bestElsewhere(address, followed.current);
      const otherwise = bareHop(problem === null ? HOP_KIND.stack : HOP_KIND.none);
      table.set(route, hops.length === 0 ? [otherwise] : hops.map((hop) => this.#hop(hop)));
      destination.hops = hops;
      destination.problem = problem !== null && kind === "direct" && this.#isLinkUp(address) ? null : problem;
    }
    changed();
  }

  /** Returns the path to a destination for which the kernel has no next hop on the MUX's interface (R3). */
  #bestElsewhere(address: IpAddress, path: Path): Path {
    const isIpv6 = address.includes(":");
    const routers = this.#routersOf(isIpv6);
    const lacksIpv6 = isIpv6 && path.kind === "none" && this.#routers[1].current.kind === "none";
    return routers.hops.length > 0 && (path.isDefault === true || lacksIpv6) ? routers : path;
  }

  /** True if the interface to this on-link host has a carrier. A silent host is then no fault of this MUX. */
  #isLinkUp(destination: IpAddress): boolean {
    const { view } = this.#options.network;
    return view.route({ destination })?.hops.some(({ link }) => view.linkAt(link)?.hasCarrier === true) === true;
  }

  #hop({ link, mac, weight }: NextHop): Hop {
    if (!isEthernet(mac) || !isEthernet(link.mac)) return { ...bareHop(HOP_KIND.stack), weight };
    const kind = link.index === this.#link?.index ? HOP_KIND.own : HOP_KIND.other;
    return { kind, interface: link.index, hasVethPeer: link.hasVethPeer, to: mac, from: link.mac, weight };
  }
}

const isEthernet = (mac: string): boolean => mac.split(":").length === 6;

const hopToItself = (link: Link | null, kind: Hop["kind"]): Hop =>
  link === null
    ? bareHop(HOP_KIND.none)
    : { kind, interface: link.index, hasVethPeer: false, to: link.mac, from: link.mac, weight: 1 };
