/**
 * Lets a server that is a DIP connect to its own VIPs in other subnets. Linux would choose its address in that subnet
 * as source, and drop the packet when it returns from the VIP. A host route with the DIP as source makes a hairpin
 * flow.
 */
import { familyOf } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { hostPrefix, parsePrefix, prefixContains } from "../../lib/core/prefix.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { ipBatch } from "../../lib/linux/network/ip-batch.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import type { NetworkView } from "../../lib/linux/network/network-view.js";
import type { TableRoute } from "../kernel/network/main-table.js";
import { hasStrictFilter } from "./ingress-nics.js";

/** Metric that identifies the hairpin routes, so that a later agent finds them. */
const METRIC = 0xa17a;

export interface ServedVip {
  readonly vip: IpAddress;
  readonly dip: IpAddress;
  readonly isFloating: boolean;
}

/** Returns the host's VIPs in these subnets: one entry for each combination of VIP, DIP and `floating`. */
export function servedIn(subnets: readonly string[], items: readonly HostItem[]): readonly ServedVip[] {
  if (subnets.length === 0) return [];
  const prefixes = subnets.flatMap((subnet) => parsePrefix(subnet) ?? []);
  const dips = new Map(items.flatMap((item) => (item.kind === "dip" ? [[item.dipId, item.address]] : [])));
  const served = new Map<string, ServedVip>();
  for (const item of items) {
    if (item.kind !== "endpoint") continue;
    const [dip, isFloating] = [dips.get(item.dipId), item.floating === true];
    if (dip !== undefined) served.set(`${item.vip} ${dip} ${isFloating}`, { vip: item.vip, dip, isFloating });
  }
  return [...served.values()].filter(({ vip }) => prefixes.some((prefix) => prefixContains(prefix, vip)));
}

export class HairpinRoutes {
  /** Wanted and present routes at the last attempt, as text. It prevents retrying what the kernel has refused. */
  #tried = "";

  keep(served: readonly ServedVip[], uplink: Link, table: readonly TableRoute[], view: NetworkView): void {
    const wanted = new Map<string, string>();
    const own = served.length > 0 ? view.addresses : [];
    // Replies from other hosts arrive at the uplink, where a strict `rp_filter` would drop them.
    const isStrict = served.length > 0 && hasStrictFilter(uplink);
    for (const { vip, dip } of served.filter(({ isFloating }) => !isFloating)) {
      if (!own.some(({ address }) => address === dip) || (isStrict && familyOf(vip) === "ipv4")) continue;
      const near = view.addressNear(vip);
      const link = near === null || near.address === dip ? null : view.linkAt(near.link);
      if (link?.isUp === true)
        wanted.set(hostPrefix(vip), `route replace ${vip} dev ${link.name} src ${dip} metric ${METRIC}`);
    }
    const state = [...wanted.values(), ...hairpinRemovals(table)].join();
    if (state === this.#tried) return;
    this.#tried = state;
    const commands = [...wanted.values(), ...hairpinRemovals(table.filter(({ prefix }) => !wanted.has(prefix)))];
    if (commands.length > 0) ipBatch(commands);
  }
}

/** Returns the `ip` commands that delete the hairpin routes in `table`. */
export const hairpinRemovals = (table: readonly TableRoute[]): readonly string[] =>
  table.flatMap(({ prefix, metric }) =>
    metric === METRIC && /\/(32|128)$/.test(prefix) ? `route del ${prefix} metric ${METRIC}` : [],
  );
