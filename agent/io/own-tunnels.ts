/**
 * Lets the programs tell Ananta's IP-in-IP from that of the server's own tunnels
 * (docs/internals/decisions/0202-tunnels-of-other-software.md).
 */
import type { IpAddress } from "../../lib/core/brands.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import type { Link } from "../../lib/linux/network/netlink-messages.js";
import { SERVER, SHARES_TUNNELS, VIP } from "../kernel/host-programs.js";

type Flags = ReadonlyMap<IpAddress, number>;

const IP_IN_IP_KINDS: ReadonlySet<string> = new Set(["ipip", "sit", "ip6tnl"]);
/** Maximum number of VIPs in the eBPF map `addresses`. The rest is for backends, and old entries during a change. */
const VIPS_MAX = HOST_BPF.maps.addresses.entries / 4;

export const hasOwnTunnels = (links: readonly Link[]): boolean =>
  links.some(({ kind, isUp }) => isUp && IP_IN_IP_KINDS.has(kind));

/** The VIPs of this host. Removed VIPs stay while there is room, because MUXes still forward their open flows. */
export class TunnelledVips {
  #present: ReadonlySet<IpAddress> = new Set();
  /** Current VIPs first, then removed VIPs, newest first. */
  #all: readonly IpAddress[] = [];

  /** Returns true if there is a new VIP. */
  follow(items: readonly HostItem[]): boolean {
    const [before, present] = [this.#present, new Set<IpAddress>()];
    for (const item of items) if ("vip" in item) present.add(item.vip);
    this.#present = present;
    if ([...present].every((vip) => before.has(vip))) return false;
    this.#all = [...new Set([...present, ...this.#all])].slice(0, VIPS_MAX);
    return true;
  }

  warnings(links: () => readonly Link[]): readonly string[] {
    if (this.#present.size <= VIPS_MAX || !hasOwnTunnels(links())) return [];
    return [
      `the server has IP-in-IP tunnels and ${this.#present.size} VIPs, of which only ${VIPS_MAX} work with tunnel: ip-in-ip`,
    ];
  }

  /** Adds the flags `VIP` and `SHARES_TUNNELS`. Skips a removed VIP that is now the address of a backend. */
  addTo(flags: Flags): Flags {
    const all = new Map(flags);
    for (const [address, flag] of flags) if ((flag & SERVER) !== 0) all.set(address, flag | SHARES_TUNNELS);
    for (const vip of this.#all) if (this.#present.has(vip) || !flags.has(vip)) all.set(vip, (all.get(vip) ?? 0) | VIP);
    return all;
  }
}
