/**
 * Decides which container gets an address as its DIP. A container with CAP_NET_ADMIN can give itself any address, but
 * it cannot change the server's routes. The first of these rules that applies decides:
 *
 * 1. Containers to whose veth or bridge the route leads come before all others.
 * 2. The container that has the DIP keeps it, also while its route is missing.
 * 3. No container gets an address whose route leads elsewhere. Some pod networks, such as Cilium and Open vSwitch,
 *    route through a device of their own, so a route to such a device excludes no container.
 * 4. The container with the oldest interface gets the address.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import type { NetworkView } from "../../lib/linux/network/network-view.js";
import type { Container } from "./containers.js";

export interface Claims {
  readonly address: IpAddress;
  /** Containers with the address, the oldest first. */
  readonly containers: readonly Container[];
  /** Identity of the container that has had the DIP until now. */
  readonly holder: string | undefined;
}

/** The container that gets the address, or null. `isForeign`: true for links of the uplink and listed backends. */
export function ownerOf(
  { address, containers, holder }: Claims,
  view: NetworkView,
  isForeign: (link: number) => boolean,
): Container | null {
  const kept = containers.find(({ identity }) => identity === holder);
  if (kept !== undefined && containers.length === 1) return kept; // saves a route look-up
  const hop = view.route({ destination: address })?.hops[0];
  if (hop === undefined) return kept ?? containers[0] ?? null;
  const reached = containers.filter(({ link }) => link === hop.link || view.linkAt(link)?.master === hop.link);
  const best = reached.find((one) => one === kept) ?? reached[0] ?? kept;
  if (best !== undefined) return best;
  const link = view.linkAt(hop.link);
  const isBehindRouter = hop.gateway !== null && !view.addresses.some((own) => own.address === hop.gateway);
  const leadsToOthers = link?.hasVethPeer === true || OF_OTHERS.has(link?.kind ?? "");
  return isBehindRouter || leadsToOthers || isForeign(hop.link) ? null : (containers[0] ?? null);
}

/** Kinds of interfaces that lead only to the containers attached to them (rule 3). "": a physical NIC. */
const OF_OTHERS: ReadonlySet<string> = new Set(["", "bond", "vlan", "bridge", "netkit"]);
