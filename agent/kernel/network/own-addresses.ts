/**
 * Sets up the reserved addresses, which only the agent and its backends use, in the kernel. A tc program still
 * redirects their packets to the agent.
 *
 *     at a backend's interface   the address itself: the kernel answers the backend's ARP and neighbour requests
 *     at the uplink              a route and a neighbour entry: the server's own packets to it reach the program
 */
import { ipBatch } from "../../../lib/linux/network/ip-batch.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import type { HostNetwork } from "../../../lib/linux/network/host-network.js";
import { addressesOf } from "./interfaces.js";
import type { Link } from "../../../lib/linux/network/netlink-messages.js";
import type { NetworkView } from "../../../lib/linux/network/network-view.js";

/** Packets reach the egress of an interface only with a hardware address. Its value does not matter. */
const ANY_MAC = "02:00:00:00:00:01";

const isIpv6 = (address: IpAddress): boolean => address.includes(":");
const withBits = (address: IpAddress): string => `${address}/${isIpv6(address) ? 64 : 32}`;

/** Returns the `ip` commands that add what an interface lacks. */
export type Lacking = (link: Link, view: NetworkView) => readonly string[];

/** Assigns these addresses to the interface. IPv6 ones are deprecated, so the server never picks them as source. */
export const withAddresses =
  (addresses: readonly IpAddress[]): Lacking =>
  ({ index, name }, view) =>
    addresses
      .filter((address) => !view.addressesAt(index).some((other) => other.address === address))
      .map(
        (address) => `addr replace ${withBits(address)} dev ${name}${isIpv6(address) ? " nodad preferred_lft 0" : ""}`,
      );

/** Adds host routes and neighbour entries, so that packets to these addresses leave by the interface. */
export const withRoutesTo =
  (addresses: readonly IpAddress[]): Lacking =>
  ({ index, name }, view) => {
    const hasRoute = (destination: IpAddress): boolean =>
      view.route({ destination })?.hops.some(({ link, gateway }) => link === index && gateway === null) === true;
    return [
      ...addresses
        .filter((address) => view.neighbour(index, address)?.isFixed !== true)
        .map((address) => `neigh replace ${address} lladdr ${ANY_MAC} nud permanent dev ${name}`),
      ...addresses // link-local IPv6 addresses need no route
        .filter((address) => !address.startsWith("fe80:") && !hasRoute(address))
        .map((address) => `route replace ${address} dev ${name}`),
    ];
  };

/** Restores an interface's addresses, routes and neighbour entries, which it loses whenever it goes down. */
export class InterfaceSetup {
  readonly #network: Pick<HostNetwork, "view" | "refresh">;
  /** State after the last attempt. It prevents retrying what the kernel always refuses, as when IPv6 is disabled. */
  #tried = "";

  constructor(network: Pick<HostNetwork, "view" | "refresh">) {
    this.#network = network;
  }

  restore(index: number, lacking: Lacking): void {
    const { commands, state } = this.#look(index, lacking);
    if (commands.length === 0 || state === this.#tried) {
      this.#tried = state;
      return;
    }
    ipBatch(commands);
    this.#network.refresh();
    this.#tried = this.#look(index, lacking).state;
  }

  #look(index: number, lacking: Lacking): { readonly commands: readonly string[]; readonly state: string } {
    const { view } = this.#network;
    const link = view.linkAt(index);
    const commands = link?.isUp === true ? lacking(link, view) : [];
    return { commands, state: commands.length === 0 ? "" : JSON.stringify([commands, link, view.addressesAt(index)]) };
  }
}

/** Removes those of the addresses that the interface has. Returns true if there were any. */
export function removeAddresses(interfaceName: string, addresses: readonly IpAddress[]): boolean {
  const found = addressesOf(interfaceName).filter((address) => addresses.includes(address));
  if (found.length > 0) ipBatch(found.map((address) => `addr del ${withBits(address)} dev ${interfaceName}`));
  return found.length > 0;
}

/** Undoes `withRoutesTo`. */
export function removeRoutesTo(interfaceName: string, addresses: readonly IpAddress[]): void {
  // One batch per address: a missing neighbour entry aborts an `ip` batch, even with -force.
  for (const address of addresses) ipBatch(["route", "neigh"].map((it) => `${it} del ${address} dev ${interfaceName}`));
}
