/**
 * Chooses the NIC at which this server's network stack, and thus its firewall, gets a client's packet. The NIC at
 * which the tunnel has ended says nothing about the client. The first of these applies:
 *
 *     a route to the client other than a default route    its NIC
 *     the VIP is in a further subnet                      the NIC of that subnet
 *     any other client                                    the NIC by which replies to it leave
 *
 * With a strict `rp_filter`, the kernel accepts an IPv4 packet only on the NIC by which the DIP's reply would leave.
 * Only the kernel's routes then choose the NIC.
 */
import { familyOf } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import type { IngressNics } from "../kernel/host-route-maps.js";
import { ipv4Setting } from "../kernel/network/interfaces.js";
import type { TableRoute } from "../kernel/network/main-table.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import type { Route } from "../../lib/linux/network/netlink-routes.js";
import { ELSEWHERE, type NetworkView } from "../../lib/linux/network/network-view.js";

const STRICT = 1;
/** IPv6 health checks have link-local sources, and the server replies to those on the NIC that received the packet. */
const LINK_LOCAL = "fe80::/10";
/** Sources of health checks and hairpin flows in IPv4. Firewalls admit them at the uplink. */
const HEALTH_CHECKS_IPV4 = "169.254.100.0/24";

export interface IngressInput {
  readonly uplink: Link;
  /** NICs that have the programs for this server itself. */
  readonly nics: readonly Link[];
  /** Indexes of the interfaces by which replies may leave. A forged source must not lead into a private bridge. */
  readonly outer: ReadonlySet<number>;
  readonly table: readonly TableRoute[];
  /** Interface indexes of the default routes that replies use, by prefix. */
  readonly defaults: ReadonlyMap<string, readonly number[]>;
  /** Indexes of the interfaces towards each VIP's subnet, for VIPs in the subnets of the MUXes' further interfaces. */
  readonly vips: ReadonlyMap<IpAddress, readonly number[]>;
}

/** True if `rp_filter` is strict at the interface. The higher of its own value and that of "all" applies. */
export const hasStrictFilter = ({ name }: Link): boolean =>
  Math.max(ipv4Setting("all", "rp_filter"), ipv4Setting(name, "rp_filter")) === STRICT;

/** Returns undefined if all clients belong to the uplink, which is then the only NIC that gets tunnel packets. */
export function ingressNics(input: IngressInput, view: NetworkView): IngressNics | undefined {
  const { uplink, nics, outer, table, defaults, vips } = input;
  const strict = new Set(nics.filter((nic) => outer.has(nic.index) && hasStrictFilter(nic)).map(indexOf));
  const all = new Set(nics.map(indexOf));
  const isFiltered = (prefix: string): boolean => strict.size > 0 && !prefix.includes(":");
  const nicAmong = (links: readonly number[], mayBeInner = false): number | undefined =>
    links.includes(uplink.index) ? uplink.index : links.find((it) => all.has(it) && (mayBeInner || outer.has(it)));

  const byClient = new Map([[LINK_LOCAL, uplink.index]]);
  if (strict.size === 0) byClient.set(HEALTH_CHECKS_IPV4, uplink.index);
  const source = view.facts(uplink.index)?.ipv4[0];
  for (const [prefix, ofAnswers] of defaults) {
    const links = isFiltered(prefix) ? linksOf(view.route({ destination: ELSEWHERE.ipv4, source })) : ofAnswers;
    byClient.set(prefix, nicAmong(links, isFiltered(prefix)) ?? uplink.index);
  }
  for (const { prefix, route } of table) {
    const nic = nicAmong(linksOf(route), isFiltered(prefix));
    if (nic !== undefined && !byClient.has(prefix) && !prefix.startsWith("fe80:")) byClient.set(prefix, nic);
  }
  const byVip = new Map<IpAddress, number>();
  for (const [vip, links] of vips) {
    const nic = nicAmong(links);
    if (nic !== undefined && !(strict.has(nic) && familyOf(vip) === "ipv4")) byVip.set(vip, nic);
  }
  return [...byClient.values()].every((nic) => nic === uplink.index) ? undefined : { byClient, byVip };
}

const indexOf = ({ index }: Link): number => index;

const linksOf = (route: Route | null): readonly number[] =>
  (route?.hops ?? []).filter(({ isDead }) => !isDead).map(({ link }) => link);
