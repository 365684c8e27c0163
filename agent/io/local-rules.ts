/**
 * Selects the kernel's rules for backends that also have direct traffic, which bypasses the agent. The rules decide
 * which of their packets concern VIPs. Ananta does not touch the other packets.
 */
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import { familyOf } from "../../lib/core/address.js";
import type { Destinations } from "../../lib/core/destinations.js";
import {
  dipPortsOf,
  type HostEndpointItem,
  type HostItem,
  type HostOutboundItem,
} from "../../lib/dataplane/host-items.js";
import type { LocalRules, OutboundScope } from "../kernel/host-reply-paths.js";
import { networkOf } from "../kernel/network/local-destinations.js";

/**
 * `dips`: the backends that may need outbound NAT, as "tenant/address". `inside`: further prefixes that they reach with
 * their own address. `routed`: addresses of the backends whose destinations nftables selects.
 */
export function localRules(
  items: Iterable<HostItem>,
  dips: ReadonlySet<string>,
  inside: Iterable<string>,
  routed: ReadonlySet<IpAddress> = new Set(),
): LocalRules {
  const addressOf = new Map<DipId, IpAddress>();
  const tenants = new Set<string>();
  const outbound: HostOutboundItem[] = [];
  const sending: HostEndpointItem[] = [];
  const vips = new Set<IpAddress>();
  const internal: { readonly prefix: string; readonly tenant?: string }[] = [];
  for (const item of items) {
    if (item.kind === "dip" && item.memberId === undefined && dips.has(`${item.tenant}/${item.address}`)) {
      addressOf.set(item.dipId, item.address);
      tenants.add(item.tenant);
    } else if (item.kind === "internal") internal.push(item);
    else if (item.kind === "outbound") outbound.push(item);
    else if (item.kind === "endpoint" && item.sendFirst) sending.push(item);
    if (item.kind === "endpoint" || item.kind === "outbound" || item.kind === "rule") vips.add(item.vip);
  }
  const leaving = new Map<IpAddress, readonly HostOutboundItem[]>();
  for (const item of outbound) {
    const dip = addressOf.get(item.dipId);
    if (dip !== undefined && familyOf(dip) === familyOf(item.vip))
      leaving.set(dip, [...(leaving.get(dip) ?? []), item]);
  }
  const scopes = new Map<IpAddress, OutboundScope>();
  const byVips = new Map<string, OutboundScope>();
  for (const [dip, all] of leaving) {
    if (routed.has(dip) || all.some(({ destinations, except }) => (destinations ?? except) === undefined)) continue;
    const key = all.map(({ vipId }) => vipId).join();
    const scope = byVips.getOrInsertComputed(key, () => scopeOf(dip, all));
    scopes.set(dip, scope);
  }
  const prefixes = internal
    .filter(({ tenant }) => tenant === undefined || tenants.has(tenant))
    .map(({ prefix }) => prefix);
  const sendingFirst = sending.flatMap((item) => {
    const dip = addressOf.get(item.dipId);
    if (dip === undefined || routed.has(dip)) return [];
    return (item.floating ? [dip, item.vip] : [dip]).map((address) => ({ address, ...dipPortsOf(item) }));
  });
  return { outbound: new Set(leaving.keys()), scopes, sendingFirst, vips, inside: new Set([...inside, ...prefixes]) };
}

/** Turns the destinations of a DIP's VIPs into entries of which the longest prefix decides. */
function scopeOf(dip: IpAddress, vips: readonly Destinations[]): OutboundScope {
  const everything = familyOf(dip) === "ipv6" ? "::/0" : "0.0.0.0/0";
  const lists = vips.map(
    ({ destinations = [everything], except = [] }) => [new Set(destinations), new Set(except)] as const,
  );
  const named = new Set([everything, ...lists.flatMap(([destinations, except]) => [...destinations, ...except])]);
  const prefixes = [...named].filter((prefix) => prefix.includes(":") === dip.includes(":"));
  const lengths = [...new Set(prefixes.map((prefix) => Number(prefix.split("/")[1])))];
  const entries = prefixes.map((prefix) => {
    const [address = "", bits] = prefix.split("/");
    const around = lengths.flatMap((length) =>
      length > Number(bits) ? [] : (networkOf(`${address}/${length}`) ?? []),
    );
    const isIn = (list: ReadonlySet<string>): boolean => list.has(prefix) || around.some((wider) => list.has(wider));
    return [prefix, lists.some(([destinations, except]) => isIn(destinations) && !isIn(except))] as const;
  });
  return new Map(entries);
}
