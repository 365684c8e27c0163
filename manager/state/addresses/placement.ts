/**
 * Decides which MUXes may announce an address, and where: from its AddressPool and the networks that MUXes declare.
 *
 * (P1) With layer 2, an address in a subnet of any MUX is announced only at interfaces in such a subnet.
 * (P2) MUXes that are not live and subnets that have gone count, too. A failure therefore never moves an address to
 *      another network, and a failover needs no Manager.
 * (P3) An address in no subnet goes to `io.interface`, or to the first of the pool's interfaces that the MUX has.
 */
import { familyOf, parseIpAddress } from "../../../lib/core/address.js";
import { numericCommunity } from "../../../lib/core/network-names.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { formatPrefix, parsePrefix, prefixContains } from "../../../lib/core/prefix.js";
import type { MuxInterface, Place, Placement } from "../../../lib/dataplane/placement.js";
import type { Announce } from "../../../lib/objects/address-pool.js";
import type { Mux } from "../hosts-and-muxes.js";

type Declared = Pick<Mux, "name" | "networks">;

const ANYWHERE: Announce = { mode: "auto", muxes: [], interfaces: [], routers: [], communities: [] };

/** Subnets of the interface. `declare-networks` accepts only addresses that parse. */
export const subnetsOf = ({ addresses }: MuxInterface): readonly string[] =>
  addresses.map((address) => formatPrefix(parsePrefix(address)!));

export const isInSubnet = (address: IpAddress, subnet: string): boolean =>
  prefixContains(parsePrefix(subnet)!, address);

/** True if an interface of the MUX has this address. */
export const hasAddress = ({ networks }: Declared, address: IpAddress): boolean =>
  networks?.interfaces.some(({ addresses }) => addresses.some((own) => own.startsWith(`${address}/`))) === true;

/** Returns null if every MUX announces the address as its settings say. */
export function placementOf(address: IpAddress, muxes: readonly Declared[], announce = ANYWHERE): Placement | null {
  const usual = muxes.find(({ networks }) => networks !== undefined)?.networks?.routes;
  if (announce === ANYWHERE && !muxes.some(({ networks }) => networks?.routes === "layer2")) return null;
  const homes = new Map(muxes.map((mux) => [mux, homeOf(address, allowedOf(mux, announce))]));
  const hadSubnet = ({ networks }: Declared): boolean =>
    announce.interfaces.length === 0 && networks?.formerSubnets.some((subnet) => isInSubnet(address, subnet)) === true;
  const hasSubnet = muxes.some((mux) => homes.get(mux) !== undefined || hadSubnet(mux)); // (P2)
  const isAtUplinks = muxes.every((mux) => homes.get(mux) === mux.networks?.interfaces[0]);
  const places = muxes.flatMap((mux): Place | [] => {
    const { name, networks } = mux;
    if (announce.muxes.length > 0 && !announce.muxes.includes(name)) return [];
    const needsBgp = announce.mode === "bgp" || announce.routers.length + announce.communities.length > 0;
    const layer2 = !needsBgp && (announce.mode === "layer2" || (networks?.routes ?? usual) === "layer2");
    const plain = { mux: name, layer2, interfaces: [], routers: [] };
    if (networks === undefined) {
      // The MUX has not declared its networks yet. It announces only addresses that need no particular interface.
      const isBound = announce.interfaces.length + announce.routers.length > 0 || (layer2 && hasSubnet && !isAtUplinks);
      return isBound ? [] : plain;
    }
    if (!layer2) return routedPlace(mux, announce) ?? [];
    const home = hasSubnet ? homes.get(mux) : allowedOf(mux, announce)[0]; // (P1), (P3)
    if (home === undefined) return [];
    return home === networks.interfaces[0] ? plain : { ...plain, interfaces: [home.name] };
  });
  if (announce === ANYWHERE && isAtUplinks && places.every(({ layer2 }) => layer2)) return null;
  const offSubnet = usual !== undefined && !hasSubnet && places.some(({ layer2 }) => layer2);
  return { places, communities: announce.communities.map(numericCommunity), offSubnet };
}

/** Interfaces of the MUX that the pool allows, in the pool's order. */
function allowedOf({ networks }: Declared, { interfaces: names }: Announce): readonly MuxInterface[] {
  const all = networks?.interfaces ?? [];
  return names.length === 0 ? all : names.flatMap((wanted) => all.find(({ name }) => name === wanted) ?? []);
}

/** The first interface with the longest subnet that has the address. */
function homeOf(address: IpAddress, interfaces: readonly MuxInterface[]): MuxInterface | undefined {
  let home: MuxInterface | undefined;
  let longest = -1;
  for (const each of interfaces)
    for (const prefix of each.addresses.flatMap((own) => parsePrefix(own) ?? []))
      if (prefix.length > longest && prefixContains(prefix, address)) [home, longest] = [each, prefix.length];
  return home;
}

function routedPlace(mux: Declared, announce: Announce): Place | null {
  const { mode, interfaces, routers, communities } = announce;
  const routes = mux.networks?.routes;
  const allowed = allowedOf(mux, announce);
  const plain = { mux: mux.name, layer2: false, interfaces: [], routers: [] };
  if (routes === "bgp") {
    if (interfaces.length + routers.length === 0) return plain;
    const named = new Set(routers.map(parseIpAddress));
    const own = allowed.flatMap((each) => each.routers).filter((router) => named.size === 0 || named.has(router));
    return own.length === 0 ? null : { ...plain, routers: own };
  }
  if (routers.length + communities.length > 0 || (mode === "bgp" && routes !== "kernel") || allowed.length === 0)
    return null;
  return interfaces.length === 0 ? plain : { ...plain, interfaces: allowed.map(({ name }) => name) };
}

/** Subnets of a secondary MUX interface whose clients reach the address on-link. Hosts need a route to them. */
export function clientSubnets(address: IpAddress, { layer2, interfaces }: Place, mux: Declared): readonly string[] {
  const home = layer2 ? mux.networks?.interfaces.find(({ name }) => name === interfaces[0]) : undefined;
  const all = (home ? subnetsOf(home) : []).filter((subnet) => subnet.includes(":") === (familyOf(address) === "ipv6"));
  const around = all.filter((subnet) => isInSubnet(address, subnet));
  return around.length > 0 ? around : all;
}
