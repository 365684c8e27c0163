/**
 * With a strict `rp_filter` the kernel takes an IPv4 packet only from an interface by which it would answer. A server
 * that is a DIP must then get a client's packet at that card, wherever its tunnel has ended.
 */
import { ipv4Setting } from "../kernel/network/interfaces.js";
import type { TableRoute } from "../kernel/network/main-table.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import type { Route } from "../../lib/linux/network/netlink-routes.js";
import { ELSEWHERE, type NetworkView } from "../../lib/linux/network/network-view.js";

const STRICT = 1;

/** True if the interface has a strict filter. The higher of its own and the general setting applies. */
export const hasStrictFilter = ({ name }: Link): boolean =>
  Math.max(ipv4Setting("all", "rp_filter"), ipv4Setting(name, "rp_filter")) === STRICT;

/**
 * Returns the index of the card at which packets must arrive, by the prefix of their source. `cards`: those that have
 * the server's programs. Empty: all routes use the uplink, which is then the only card that gets tunnel packets.
 */
export function reversePaths(
  uplink: Link,
  cards: ReadonlySet<number>,
  table: readonly TableRoute[],
  view: NetworkView,
): ReadonlyMap<string, number> {
  const entryOf = (route: Route | null): number => {
    const links = (route?.hops ?? []).filter(({ isDead }) => !isDead).map(({ link }) => link);
    return links.includes(uplink.index) ? uplink.index : (links.find((link) => cards.has(link)) ?? uplink.index);
  };
  const source = view.facts(uplink.index)?.ipv4[0];
  const entries = new Map([["0.0.0.0/0", entryOf(view.route({ destination: ELSEWHERE.ipv4, source }))]]);
  for (const { prefix, route } of table)
    if (!prefix.includes(":") && !entries.has(prefix)) entries.set(prefix, entryOf(route));
  return [...entries.values()].every((index) => index === uplink.index) ? new Map() : entries;
}
