/**
 * Source addresses for health checks of this server itself and of routed backends. These checks pass the server's
 * firewall and the access lists of its services, which often admit only the LAN. So they come from an unused address of
 * the server's subnet: the network address in IPv4, and prefix::a9fe:6401 in IPv6. Hairpin flows, which a VIP leads
 * back to the backend that opened them, use the same source.
 *
 * The address never appears on the wire. A permanent neighbour entry lets replies reach the NIC without ARP, and
 * `local.bpf.c` intercepts them there.
 */
import { familyOf } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { formatPrefix, parsePrefix } from "../../lib/core/prefix.js";
import type { LinkAddress } from "../../lib/linux/network/netlink-messages.js";
import type { NetworkView } from "../../lib/linux/network/network-view.js";
import type { DipConfig } from "../config.js";
import { NEIGHBOUR_SOURCES_MAX } from "../dataplane/reserved.js";
import { isNic } from "./host-routes.js";

/** MAC address that identifies our neighbour entries, also to a later process. */
const ENTRY_MAC = "02:00:a9:fe:64:01";

export interface NeighbourSource {
  readonly address: IpAddress;
  /** Index of the NIC with its subnet. */
  readonly link: number;
}

/**
 * Returns the source for each DIP that has one. It is in the subnet of the DIP if that is on a NIC, and else in one of
 * the uplink.
 */
export function neighbourSources(
  view: NetworkView,
  dips: readonly DipConfig[],
  uplink: number,
): ReadonlyMap<IpAddress, NeighbourSource> {
  const sources = new Map<IpAddress, NeighbourSource>();
  const used = new Set<IpAddress>();
  const known = new Map<LinkAddress, NeighbourSource | null>();
  const sourceAt = (own: LinkAddress) => known.getOrInsertComputed(own, () => sourceIn(view, own));
  const addresses = new Map(view.addresses.map((own) => [own.address, own]));
  for (const { address } of dips.filter(({ nic }) => nic === null)) {
    const subnets = [addresses.get(address) ?? [], view.addressesAt(uplink)].flat();
    const subnet = subnets.find((own) => familyOf(own.address) === familyOf(address) && sourceAt(own) !== null);
    const source = subnet && sourceAt(subnet);
    if (!source || (used.size === NEIGHBOUR_SOURCES_MAX && !used.has(source.address))) continue;
    used.add(source.address);
    sources.set(address, source);
  }
  return sources;
}

/** Returns the subnet's source address. Null: the subnet is too small, or another device uses that address. */
function sourceIn(
  view: NetworkView,
  { link, address: own, prefixLength, isGlobal }: LinkAddress,
): NeighbourSource | null {
  const isIpv6 = familyOf(own) === "ipv6";
  const nic = view.linkAt(link);
  if (!isGlobal || prefixLength > (isIpv6 ? 96 : 30) || nic === null || !isNic(nic)) return null;
  const { groups } = parsePrefix(`${own}/${prefixLength}`)!; // both are the kernel's
  const prefix = formatPrefix({ groups: isIpv6 ? [...groups.slice(0, 6), 0xa9fe, 0x6401] : groups, length: 0 });
  const address = prefix.split("/")[0] as IpAddress;
  // The kernel finds no on-link route to a local address, nor to one that it treats as a broadcast address.
  const isOnLink = view.route({ destination: address })?.hops.some((hop) => hop.link === link && hop.gateway === null);
  const isTaken =
    (view.neighbour(link, address)?.mac ?? ENTRY_MAC) !== ENTRY_MAC || view.facts(link)?.router === address;
  return isOnLink === true && !isTaken ? { address, link } : null;
}

/** Returns the `ip` commands that add the missing neighbour entries of `sources`, and delete our other entries. */
export function entryCommands(view: NetworkView, sources: Iterable<NeighbourSource>): readonly string[] {
  const keyOf = ({ address, link }: NeighbourSource): string => `${address} dev ${view.linkAt(link)?.name ?? ""}`;
  const wanted = new Set([...sources].map(keyOf));
  const present = view.neighbours.filter(({ mac, isFixed }) => isFixed && mac === ENTRY_MAC).map(keyOf);
  return [
    ...[...wanted]
      .filter((it) => !present.includes(it))
      .map((it) => `neigh replace ${it} lladdr ${ENTRY_MAC} nud permanent`),
    ...present.filter((it) => !wanted.has(it)).map((it) => `neigh del ${it}`),
  ];
}
