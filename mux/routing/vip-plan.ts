/** [pure] Groups the VIPs of a MUX by how it announces them. */
import { type AddressFamily, familyOf } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import type { MuxVipItem } from "../../lib/dataplane/mux-items.js";
import type { RoutesConfig } from "../config.js";
import { vipBit } from "../peers/peer-message.js";
import type { RoutePolicies } from "./route-announcer.js";
import type { Layer2Vip } from "./vip-owners.js";

export interface PlanSettings {
  readonly name: string;
  readonly routes: RoutesConfig;
  /** `io.interface`. */
  readonly uplink: string;
}

export interface VipPlan {
  readonly layer2: readonly (Layer2Vip & { readonly vipId: number })[];
  /** VIPs that are not on layer 2, for the announcer of the setting `routes`. */
  readonly routed: readonly IpAddress[];
  readonly policies: RoutePolicies;
  /** One VIP per address family among those that go to all routers. Its route status applies to all of them. */
  readonly samples: ReadonlyMap<AddressFamily, IpAddress>;
  /** VIPs that do not arrive at the uplink, with their interfaces. */
  readonly elsewhere: ReadonlyMap<IpAddress, readonly string[]>;
  /** See `Placement.offSubnet`. */
  readonly offSubnet: ReadonlySet<IpAddress>;
  /** Interfaces besides the uplink on which packets arrive. */
  readonly interfaces: readonly string[];
}

export function planVips(vips: readonly MuxVipItem[], { name, routes, uplink }: PlanSettings): VipPlan {
  const layer2: VipPlan["layer2"][number][] = [];
  const routed: IpAddress[] = [];
  const policies = new Map<IpAddress, { routers: readonly string[]; communities: readonly string[] }>();
  const samples = new Map<AddressFamily, IpAddress>();
  const elsewhere = new Map<IpAddress, readonly string[]>();
  const offSubnet = new Set<IpAddress>();
  const routers = routes.kind === "bgp" ? routes.routers : [];
  const interfaces = new Set(routers.flatMap((router) => router.interface ?? []));
  for (const { vipId, address, placement } of vips) {
    const place = placement?.places.find(({ mux }) => mux === name);
    let at = place?.interfaces ?? [];
    if (routes.kind === "layer2" || place?.layer2 === true) {
      if (place?.layer2 === false) continue; // placed according to the settings of an earlier process
      const muxes = placement?.places.flatMap((each) => (each.layer2 ? each.mux : [])) ?? null;
      layer2.push({ vipId, address, bit: vipBit(vipId), interface: at[0] ?? uplink, muxes });
      if (placement?.offSubnet === true) offSubnet.add(address);
    } else {
      routed.push(address);
      const named = place?.routers ?? [];
      if (named.length === 0) samples.set(familyOf(address), address);
      if (placement) policies.set(address, { routers: named, communities: placement.communities });
      if (routers.length > 0)
        at = routers
          .filter((each) => named.length === 0 || named.includes(each.address))
          .map((each) => each.interface ?? uplink);
    }
    for (const each of at) interfaces.add(each);
    if (at.length > 0 && !at.includes(uplink)) elsewhere.set(address, at);
  }
  interfaces.delete(uplink);
  return { layer2, routed, policies, samples, elsewhere, offSubnet, interfaces: [...interfaces] };
}
