/**
 * The server's interfaces, addresses and neighbours, from the kernel's messages. Routes are not copied: the kernel is
 * asked for each destination, so policy rules and metrics apply, and a table of a million routes costs nothing.
 */
import type { IpAddress } from "../../core/brands.js";
import { hostPrefix, parsePrefix, type Prefix, prefixContains } from "../../core/prefix.js";
import type { Link, LinkAddress, NeighbourEntry, RouteMessage } from "./netlink-messages.js";
import type { Route, RouteQuery } from "./netlink-routes.js";

/** Arbitrary public addresses that represent "any client" in a route look-up. No packet is sent to them. */
export const ELSEWHERE = { ipv4: "128.0.0.0" as IpAddress, ipv6: "3000::" as IpAddress } as const;

/** Facts about an interface that a process may use towards the router. */
export interface InterfaceFacts {
  readonly link: Link;
  /** Unicast addresses that others can reach, in the kernel's order. The kernel uses the first one as source. */
  readonly ipv4: readonly IpAddress[];
  readonly ipv6: readonly IpAddress[];
  /** First live next hop of the best default route through this interface; null: none. `router` may be IPv6. */
  readonly router: IpAddress | null;
  readonly routerIpv6: IpAddress | null;
}

export class NetworkView {
  readonly #links = new Map<number, Link>();
  readonly #addresses = new Map<string, LinkAddress>();
  readonly #neighbours = new Map<string, NeighbourEntry>();
  /** Look-up caches, for servers with a thousand interfaces. Null: not built since the last change. */
  #linksByName: ReadonlyMap<string, Link> | null = null;
  #addressesByLink: Map<number, LinkAddress[]> | null = null;
  #subnets: readonly { readonly own: LinkAddress; readonly prefix: Prefix }[] | null = null;
  /** Returns the route that the kernel chooses at this moment; null: none. */
  readonly route: (query: RouteQuery) => Route | null;

  constructor(route: (query: RouteQuery) => Route | null = () => null) {
    this.route = route;
  }

  apply(message: RouteMessage): void {
    if (message.kind !== "neighbour") this.#linksByName = this.#addressesByLink = this.#subnets = null;
    switch (message.kind) {
      case "link":
        put(this.#links, message.link.index, message.link, message.isGone);
        if (message.isGone) this.#forget(message.link.index);
        return;
      case "address": {
        const { address } = message;
        put(this.#addresses, `${address.link} ${address.address}/${address.prefixLength}`, address, message.isGone);
        return;
      }
      case "neighbour": {
        const { neighbour } = message;
        put(this.#neighbours, `${neighbour.link} ${neighbour.address}`, neighbour, message.isGone);
        return;
      }
    }
  }

  get links(): readonly Link[] {
    return [...this.#links.values()];
  }

  linkNamed(name: string): Link | null {
    this.#linksByName ??= new Map(this.links.map((link) => [link.name, link]));
    return this.#linksByName.get(name) ?? null;
  }

  linkAt(index: number): Link | null {
    return this.#links.get(index) ?? null;
  }

  /** Addresses of all interfaces, including link-local and tentative ones. */
  get addresses(): readonly LinkAddress[] {
    return [...this.#addresses.values()];
  }

  addressesAt(index: number): readonly LinkAddress[] {
    if (this.#addressesByLink === null) {
      const byLink = new Map(this.links.map((link) => [link.index, [] as LinkAddress[]]));
      for (const address of this.#addresses.values()) byLink.get(address.link)?.push(address);
      this.#addressesByLink = byLink;
    }
    return this.#addressesByLink.get(index) ?? [];
  }

  /** Returns the server's own address in the smallest subnet that has `address`; null: there is no such subnet. */
  addressNear(address: IpAddress): LinkAddress | null {
    this.#subnets ??= this.addresses
      .filter((own) => own.isGlobal && `${own.address}/${own.prefixLength}` !== hostPrefix(own.address))
      .sort((a, b) => b.prefixLength - a.prefixLength)
      .map((own) => ({ own, prefix: parsePrefix(`${own.address}/${own.prefixLength}`)! })); // the kernel's are valid
    return this.#subnets.find(({ prefix }) => prefixContains(prefix, address))?.own ?? null;
  }

  get neighbours(): readonly NeighbourEntry[] {
    return [...this.#neighbours.values()];
  }

  neighbour(link: number, address: IpAddress): NeighbourEntry | null {
    return this.#neighbours.get(`${link} ${address}`) ?? null;
  }

  /** Returns null if there is no such interface. */
  facts(index: number): InterfaceFacts | null {
    const link = this.linkAt(index);
    if (link === null) return null;
    const own = [...this.#addresses.values()].filter(
      (address) => address.link === index && address.isGlobal && address.isUsable,
    );
    const isIpv6 = ({ address }: LinkAddress): boolean => address.includes(":");
    return {
      link,
      ipv4: own.filter((address) => !isIpv6(address)).map(({ address }) => address),
      ipv6: own.filter(isIpv6).map(({ address }) => address),
      router: this.#routerOf(index, ELSEWHERE.ipv4),
      routerIpv6: this.#routerOf(index, ELSEWHERE.ipv6),
    };
  }

  #routerOf(link: number, destination: IpAddress): IpAddress | null {
    const hops = this.route({ destination, link })?.hops ?? [];
    return hops.find((hop) => hop.link === link && !hop.isDead)?.gateway ?? null;
  }

  /** Removes everything that belongs to an interface, because the kernel does not report each part of it. */
  #forget(link: number): void {
    for (const table of [this.#addresses, this.#neighbours])
      for (const [key, entry] of table) if (entry.link === link) table.delete(key);
  }
}

function put<Key, Value>(table: Map<Key, Value>, key: Key, value: Value, isGone: boolean): void {
  if (isGone) table.delete(key);
  else table.set(key, value);
}
