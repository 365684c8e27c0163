/** The routes of a host in the maps of `host-routes.h`. */
import { randomInt } from "node:crypto";
import type { IpAddress } from "../../lib/core/brands.js";
import { mixWords } from "../../lib/dataplane/flow-hash.js";
import { addressWords, writeAddress } from "../../lib/packet/address-words.js";
import { isEqual } from "../../lib/core/equal.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { inWords, structOf } from "../../lib/dataplane/struct-layout.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import type { PortLosses } from "../../lib/linux/ports/port.js";
import { mapMemory } from "../../lib/linux/system.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { prefixKey } from "./host-programs.js";

const { structs, lengths, enums, maps: MAPS } = HOST_BPF;
const { hop: HOP, route: ROUTE } = structs;
const ROUTING = inWords(structs.routing);
export const ROUTES_MAX: number = MAPS.routes.entries;
const HOPS_PER_ROUTE = lengths.route.hops;
const HOP_TO_SERVER = 0;
const HOP_KINDS = {
  "on-link": enums.hop_kind.ON_LINK,
  "router-ipv4": enums.hop_kind.ROUTER_IPV4,
  "router-ipv6": enums.hop_kind.ROUTER_IPV6,
  "by-frame": enums.hop_kind.BY_FRAME,
  "into-server": enums.hop_kind.INTO_SERVER,
};
/** Reasons for which the programs drop a packet, in the order of `enum loss`. */
const LOSSES = ["no_route", "too_long", "not_rewritten", "port_taken"] as const;

export interface Hop {
  readonly kind: keyof typeof HOP_KINDS;
  readonly interface: number;
  /** The router's address, or the destination and source MAC addresses of frames (12 bytes). */
  readonly to: AddressWords;
  readonly mtuBytes: number;
  /** Share in a multipath route, from 1. */
  readonly weight: number;
  /** True if the kernel might choose another hop for the server's own packets. */
  readonly isForced?: boolean;
}

export interface RouteTable {
  /** Hops by prefix. A prefix without hops discards packets. */
  readonly routes: ReadonlyMap<string, readonly Hop[]>;
  /** Hops that replace those of a default route, by the prefix of a packet's source. */
  readonly sourceRoutes?: ReadonlyMap<string, readonly Hop[]>;
  /** Hop that delivers packets back into this server. */
  readonly intoServer: Hop;
  /** Default: the server itself gets packets at the NIC where their tunnel has ended. */
  readonly ingress?: IngressNics | undefined;
}

/** Indexes of the NICs at which the server itself gets the packets of clients. */
export interface IngressNics {
  /** By the prefix of the client. */
  readonly byClient: ReadonlyMap<string, number>;
  /** By VIP. Used instead of `byClient` if only a /0 prefix matches the client. */
  readonly byVip: ReadonlyMap<IpAddress, number>;
}

/** `struct route`. */
interface StoredRoute {
  readonly indexes: readonly number[];
  readonly isOverridable: boolean;
}

type Bytes = DataView | Uint32Array;

/** A map of the kernel whose keys are prefixes or addresses. */
class StoredMap<Value> {
  readonly #map: BpfMap;
  readonly #keyOf: (text: string) => Bytes;
  readonly #valueOf: (value: Value, text: string) => Bytes;
  #stored: ReadonlyMap<string, Value> = new Map();

  constructor(descriptor: number, keyOf: (text: string) => Bytes, valueOf: (value: Value, text: string) => Bytes) {
    this.#map = new BpfMap(descriptor);
    this.#keyOf = keyOf;
    this.#valueOf = valueOf;
  }

  /** Writes only what has changed, and returns the number of those entries. */
  replace(content: ReadonlyMap<string, Value>): number {
    const changed = [...content].filter(([text, value]) => !isEqual(this.#stored.get(text), value));
    const gone = [...this.#stored.keys()].filter((text) => !content.has(text));
    for (const [text, value] of changed) this.#map.set(this.#keyOf(text), this.#valueOf(value, text));
    for (const text of gone) this.#map.delete(this.#keyOf(text));
    this.#stored = content;
    return changed.length + gone.length;
  }
}

function routeValue({ indexes, isOverridable }: StoredRoute): Bytes {
  const value = new DataView(new ArrayBuffer(ROUTE.sizeof));
  value.setUint32(ROUTE.count, indexes.length, true);
  value.setUint32(ROUTE.is_overridable, isOverridable ? 1 : 0, true);
  indexes.forEach((index, at) => value.setUint16(ROUTE.hops + 2 * at, index, true));
  return value;
}

const ingressValue = (nic: number, prefix: string): Bytes =>
  structOf(structs.ingress_nic, { nic, is_overridable: Number(prefix.endsWith("/0")) });

function vipKey(vip: string): Bytes {
  const words = addressWords(vip)!; // the Managers checked it, and it has four words
  return Uint32Array.of(mixWords(words[0]!, words[1]!, words[2]!, words[3]!));
}

export class HostRouteMaps {
  readonly #routes: StoredMap<StoredRoute>;
  readonly #sourceRoutes: StoredMap<StoredRoute>;
  readonly #hops: BpfMap;
  readonly #ingressNics: StoredMap<number>;
  readonly #vipNics: StoredMap<number>;
  readonly #state: Uint32Array;
  /** Indexes in `hops` by the name of the hop. */
  readonly #indexes = new Map<string, number>();
  /** Free indexes in `hops`. They are reused oldest first, because programs may still read a recently freed hop. */
  readonly #free = Array.from({ length: MAPS.hops.entries - 1 }, (_, at) => at + 1);
  readonly #counted = LOSSES.map(() => 0);
  #intoServer = "";

  /** `maps`: descriptors of `SHARED_MAPS`. */
  constructor(maps: ReadonlyMap<string, number>) {
    this.#routes = new StoredMap(maps.get("routes")!, prefixKey, routeValue); // all are there
    this.#sourceRoutes = new StoredMap(maps.get("source_routes")!, prefixKey, routeValue);
    this.#ingressNics = new StoredMap(maps.get("ingress_nics")!, prefixKey, ingressValue);
    this.#vipNics = new StoredMap(maps.get("vip_nics")!, vipKey, (nic) => Uint32Array.of(nic));
    this.#hops = new BpfMap(maps.get("hops")!);
    this.#state = new Uint32Array(mapMemory(structs.routing.sizeof, maps.get("routing")).bytes);
    // Start at a random epoch: offloaded flows have cached their hops under the epochs of earlier processes.
    this.#state[ROUTING.epoch] = randomInt(1, 2 ** 31);
  }

  /** Sets the index of the device that gets packets which are too long for their hop. */
  setTap(index: number): void {
    this.#state[ROUTING.tap] = index;
  }

  /** Puts these routes in force, also for offloaded flows. Writes only what has changed. */
  replace({ routes, sourceRoutes = new Map(), intoServer, ingress }: RouteTable): void {
    this.#vipNics.replace(ingress?.byVip ?? new Map());
    this.#ingressNics.replace(ingress?.byClient ?? new Map());
    this.#state[ROUTING.ingress_count] = ingress?.byClient.size ?? 0;
    if (nameOf(intoServer) !== this.#intoServer) this.#writeHop(HOP_TO_SERVER, intoServer);
    this.#intoServer = nameOf(intoServer);
    const used = new Set<number>();
    const stored = (all: RouteTable["routes"]): ReadonlyMap<string, StoredRoute> =>
      new Map(
        [...all].map(([prefix, hops]) => {
          const indexes = byWeight(hops).flatMap((hop) => this.#indexOf(hop) ?? []);
          for (const index of indexes) used.add(index);
          return [prefix, { indexes, isOverridable: sourceRoutes.size > 0 && prefix.endsWith("/0") }];
        }),
      );
    const changes = this.#sourceRoutes.replace(stored(sourceRoutes)) + this.#routes.replace(stored(routes));
    if (changes > 0) Atomics.add(this.#state, ROUTING.epoch, 1);
    for (const [name, index] of this.#indexes)
      if (!used.has(index) && this.#indexes.delete(name)) this.#free.push(index);
  }

  /** Adds the packets that the programs have dropped since the last call. */
  takeLost(losses: PortLosses): void {
    LOSSES.forEach((reason, at) => {
      const count = this.#state[ROUTING.lost + 2 * at]!; // the low word
      losses[reason] += (count - this.#counted[at]!) >>> 0;
      this.#counted[at] = count;
    });
  }

  /** Returns the hop's index in `hops`, and adds the hop if it is new. Undefined: the map is full. */
  #indexOf(hop: Hop): number | undefined {
    if (hop.kind === "into-server") return HOP_TO_SERVER;
    const name = nameOf(hop);
    const index = this.#indexes.get(name) ?? this.#free.shift();
    if (index === undefined || this.#indexes.has(name)) return index;
    this.#writeHop(index, hop);
    this.#indexes.set(name, index);
    return index;
  }

  #writeHop(index: number, hop: Hop): void {
    const value = new DataView(new ArrayBuffer(HOP.sizeof));
    writeAddress(value, HOP.to, hop.to);
    value.setUint32(HOP.interface, hop.interface, true);
    value.setUint32(HOP.kind, HOP_KINDS[hop.kind], true);
    value.setUint32(HOP.mtu, hop.mtuBytes, true);
    value.setUint32(HOP.is_forced, hop.isForced === true ? 1 : 0, true);
    this.#hops.set(Uint32Array.of(index), value);
  }
}

const nameOf = (hop: Hop): string => [hop.kind, hop.interface, hop.to, hop.mtuBytes, hop.isForced].join();

/** Repeats each hop in proportion to its weight, at least once, within `HOPS_PER_ROUTE` entries. */
function byWeight(all: readonly Hop[]): readonly Hop[] {
  const hops = all.slice(0, HOPS_PER_ROUTE);
  const total = hops.reduce((sum, { weight }) => sum + weight, 0);
  const spare = HOPS_PER_ROUTE - hops.length;
  const countOf = (weight: number): number =>
    total <= HOPS_PER_ROUTE ? weight : 1 + Math.floor((weight * spare) / total);
  return hops.flatMap((hop) => Array.from({ length: countOf(hop.weight) }, () => hop));
}
