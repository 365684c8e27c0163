/**
 * VIPs that are configured in this host's backends (`floatingIp`). Their replies have the VIP as source, not the
 * backend's address. The agent must still see the replies, or it would consider the backend unresponsive.
 */
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { backendsIn, type HostItem } from "../../lib/dataplane/host-items.js";
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { FLOATING } from "../kernel/host-programs.js";

type Flags = ReadonlyMap<IpAddress, number>;

/**
 * Maximum number of floating VIPs in the eBPF map `addresses`. The rest of the map is for backends, for
 * `TunnelledVips`, and for the former entries during a change.
 */
const VIPS_MAX = HOST_BPF.maps.addresses.entries / 4;

export class FloatingVips {
  #byDip: ReadonlyMap<DipId, ReadonlySet<IpAddress>> = new Map();
  #all: readonly IpAddress[] = [];

  /** Returns true if the floating VIPs in `items` have changed. */
  follow(items: readonly HostItem[]): boolean {
    const byDip = new Map<DipId, Set<IpAddress>>();
    const backendOf = backendsIn(items);
    for (const item of items) {
      if (item.kind !== "endpoint" || item.floating !== true) continue;
      const dipId = backendOf(item.dipId);
      byDip.set(dipId, (byDip.get(dipId) ?? new Set<IpAddress>()).add(item.vip));
    }
    if (isEqual(listOf(byDip), listOf(this.#byDip))) return false;
    this.#byDip = byDip;
    this.#all = [...new Set([...byDip.values()].flatMap((vips) => [...vips]))];
    return true;
  }

  /** Returns the same object until `follow` finds a change. */
  of(dipId: DipId): ReadonlySet<IpAddress> | undefined {
    return this.#byDip.get(dipId);
  }

  addTo(flags: Flags): Flags {
    const all = new Map(flags);
    for (const vip of this.#all.slice(0, VIPS_MAX)) all.set(vip, (all.get(vip) ?? 0) | FLOATING);
    return all;
  }

  warnings(): readonly string[] {
    if (this.#all.length <= VIPS_MAX) return [];
    return [
      `its backends have ${this.#all.length} VIPs with floatingIp; connections to those beyond ${VIPS_MAX} may break`,
    ];
  }
}

const listOf = (byDip: ReadonlyMap<DipId, ReadonlySet<IpAddress>>): unknown =>
  [...byDip].map(([dipId, vips]) => [dipId, ...vips]);
