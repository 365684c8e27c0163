/** Addresses that the host's programs in the kernel must know. */
import type { IpAddress } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { GATEWAY, LOCATOR, MACHINE, PROBER, ROUTED, SERVER, SHARES_TUNNELS, VIP } from "../kernel/host-programs.js";
import type { DipConfig } from "../config.js";
import { RESERVED_ADDRESSES } from "../dataplane/reserved.js";

/**
 * Returns the addresses of machines, and those addresses of this server that machines may reach, with the flags of
 * host.h. `probers`: see `neighbour-sources.ts`.
 * `addressesOf`: returns the addresses of this server at an interface.
 */
export function addressFlags(
  dips: readonly DipConfig[],
  gateways: readonly IpAddress[],
  probers: Iterable<IpAddress>,
  addressesOf: (interfaceName: string) => readonly IpAddress[],
): ReadonlyMap<IpAddress, number> {
  const flags = new Map<IpAddress, number>();
  const add = (address: IpAddress, flag: number): unknown => flags.set(address, (flags.get(address) ?? 0) | flag);
  for (const gateway of gateways) add(gateway, GATEWAY);
  for (const prober of probers) add(prober, PROBER);
  for (const { address, locator, nic, routed } of dips) {
    add(locator, nic === null ? SERVER : LOCATOR);
    add(address, routed === true ? ROUTED : MACHINE);
  }
  for (const nic of new Set(dips.flatMap((dip) => dip.nic ?? [])))
    for (const gateway of addressesOf(nic)) if (!RESERVED_ADDRESSES.includes(gateway)) add(gateway, GATEWAY);
  return flags;
}

const IP_IN_IP_KINDS: ReadonlySet<string> = new Set(["ipip", "sit", "ip6tnl"]);
/** The rest of the map is for machines, and for the former entries during a change. */
const VIPS_MAX = HOST_BPF.maps.addresses.entries / 4;

export const hasOwnTunnels = (links: readonly Pick<Link, "kind" | "isUp">[]): boolean =>
  links.some(({ kind, isUp }) => isUp && IP_IN_IP_KINDS.has(kind));

export function vipsIn(items: readonly HostItem[]): readonly IpAddress[] {
  const vips = new Set<IpAddress>();
  for (const item of items) if ("vip" in item) vips.add(item.vip);
  return [...vips];
}

/** Adds what the programs need to tell the IP-in-IP of MUXes from that of the server's own tunnels. */
export function sharingTunnels(
  flags: ReadonlyMap<IpAddress, number>,
  vips: readonly IpAddress[],
): ReadonlyMap<IpAddress, number> {
  const all = new Map(flags);
  for (const [address, flag] of flags) if ((flag & SERVER) !== 0) all.set(address, flag | SHARES_TUNNELS);
  for (const vip of vips.slice(0, VIPS_MAX)) all.set(vip, (all.get(vip) ?? 0) | VIP);
  return all;
}
