/**
 * Decides which container gets an address as its DIP. A container with CAP_NET_ADMIN can give itself any address, but
 * it cannot change the server's routes. The first of these rules that applies decides:
 *
 * 1. Containers to whose veth or bridge the route leads come before all others.
 * 2. The container that has the DIP keeps it, also while its route is missing.
 * 3. Nobody gets an address that the route places elsewhere. Some pod networks lead through a device of their own, as
 *    those of Cilium and Open vSwitch do, so such a route refuses nobody.
 * 4. The oldest interface gets it.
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

/** `isForeign` gets the index of an interface, and returns true for the uplink and those of listed backends. */
export function ownerOf(
  { address, containers, holder }: Claims,
  view: NetworkView,
  isForeign: (link: number) => boolean,
): Container | null {
  const kept = containers.find(({ identity }) => identity === holder);
  if (kept !== undefined && containers.length === 1) return kept; // spares the question to the kernel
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

/** Kinds of interfaces that lead to other machines than a container that is not attached to them. "": a NIC. */
const OF_OTHERS: ReadonlySet<string> = new Set(["", "bond", "vlan", "bridge", "netkit"]);
