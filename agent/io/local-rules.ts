/**
 * Selects the rules that the kernel needs for machines that have a way past the agent. They show which of their
 * packets concern VIPs. Ananta does not touch the others.
 */
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import { familyOf } from "../../lib/core/address.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import type { LocalRules } from "../../lib/linux/bpf/host-ways.js";

/**
 * `dips`: the machines that may need outbound NAT, as "tenant/address". `inside`: further prefixes that they reach with
 * their own address.
 */
export function localRules(items: Iterable<HostItem>, dips: ReadonlySet<string>, inside: Iterable<string>): LocalRules {
  const addressOf = new Map<DipId, IpAddress>();
  const tenants = new Set<string>();
  const outbound: { readonly dipId: DipId; readonly vip: IpAddress }[] = [];
  const vips = new Set<IpAddress>();
  const internal: { readonly prefix: string; readonly tenant?: string }[] = [];
  for (const item of items) {
    if (item.kind === "dip" && dips.has(`${item.tenant}/${item.address}`)) {
      addressOf.set(item.dipId, item.address);
      tenants.add(item.tenant);
    } else if (item.kind === "internal") internal.push(item);
    else if (item.kind === "outbound") outbound.push(item);
    if (item.kind === "endpoint" || item.kind === "outbound" || item.kind === "rule") vips.add(item.vip);
  }
  const leaving = outbound
    .map(({ dipId, vip }) => ({ dip: addressOf.get(dipId), vip }))
    .filter(({ dip, vip }) => dip !== undefined && familyOf(dip) === familyOf(vip))
    .map(({ dip }) => dip!); // `filter` has removed undefined
  const prefixes = internal
    .filter(({ tenant }) => tenant === undefined || tenants.has(tenant))
    .map(({ prefix }) => prefix);
  return { outbound: new Set(leaving), vips, inside: new Set([...inside, ...prefixes]) };
}
