/**
 * Linux resolves a client's MAC before the programs translate the reply, and by default puts the DIP into the ARP
 * request as its sender. Clients and firewalls in another subnet ignore that request. With `arp_announce`, Linux uses
 * an address of the interface. It is set through netlink, because /proc/sys is read-only in the agent's unit and pod.
 */
import { AF_INET, attribute, type Link } from "../../../lib/linux/network/netlink-messages.js";
import { NETLINK_ROUTE, NetlinkSocket } from "../../../lib/linux/network/netlink-socket.js";
import { ipv4Setting } from "./interfaces.js";

// linux/rtnetlink.h, linux/if_link.h, linux/ip.h
const RTM_SETLINK = 19;
const IFLA_AF_SPEC = 26;
const IFLA_INET_CONF = 1;
const IPV4_DEVCONF_ARP_ANNOUNCE = 18;
const NLA_F_NESTED = 0x8000;
const BEST_LOCAL_ADDRESS = 2;

/** Sets `arp_announce` to 2, unless an operator has set it. Returns false if the kernel refuses. */
export function useLocalArpSource({ name, index }: Link): boolean {
  if (ipv4Setting(name, "arp_announce") > 0 || ipv4Setting("all", "arp_announce") > 0) return true;
  const words = (...values: readonly number[]): Uint8Array => new Uint8Array(Uint32Array.from(values).buffer);
  let nested = attribute(IPV4_DEVCONF_ARP_ANNOUNCE, words(BEST_LOCAL_ADDRESS));
  for (const type of [IFLA_INET_CONF, AF_INET, IFLA_AF_SPEC]) nested = attribute(type | NLA_F_NESTED, nested);
  const header = words(0, index, 0, 0); // struct ifinfomsg
  const kernel = new NetlinkSocket(NETLINK_ROUTE);
  try {
    return kernel.tryAsk({ type: RTM_SETLINK, body: Uint8Array.of(...header, ...nested) }) !== null;
  } finally {
    kernel.close();
  }
}
