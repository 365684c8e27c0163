/** Finds layer-2 addresses that do not fit the subnets of the interface at which they are announced. */
import { familyOf } from "../../../lib/core/address.js";
import { numberOf, sizeOf, wholePrefix } from "../../../lib/core/address-range.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { parsePrefix } from "../../../lib/core/prefix.js";
import type { MuxInterface, Placement } from "../../../lib/dataplane/placement.js";
import type { Mux } from "../hosts-and-muxes.js";
import { isInSubnet, subnetsOf } from "./placement.js";

export interface Misfit {
  readonly reason: string;
  /** False if the address can still work, as when both interfaces are on one link. */
  readonly isFatal: boolean;
}

/** Returns null if the address fits at any MUX that announces it, because a lost MUX may have outdated networks. */
export function misfitOf(address: IpAddress, placement: Placement | null, muxes: readonly Mux[]): Misfit | null {
  let mildest: Misfit | null = null;
  for (const { name, networks } of muxes) {
    const place = placement?.places.find(({ mux }) => mux === name);
    if (networks === undefined || (placement !== null && place === undefined)) continue;
    const isLayer2 = place?.layer2 ?? networks.routes === "layer2";
    const misfit = isLayer2 ? misfitAt(address, networks.interfaces, place?.interfaces[0]) : null;
    if (misfit === null) return null;
    if (mildest === null || !misfit.isFatal) mildest = misfit;
  }
  return mildest;
}

/** `named`: the interface that announces the address. Default: the first one, which is the uplink. */
function misfitAt(address: IpAddress, all: readonly MuxInterface[], named?: string): Misfit | null {
  const at = all.find(({ name }) => name === named) ?? all[0];
  const isIpv6 = familyOf(address) === "ipv6";
  const subnets = (at ? subnetsOf(at) : []).filter((subnet) => subnet.includes(":") === isIpv6);
  const own = subnets.find((subnet) => isInSubnet(address, subnet));
  if (own !== undefined) {
    const range = wholePrefix(parsePrefix(own)!); // it is a formatted prefix
    const isReserved = sizeOf(range) > 2n && numberOf(address) === (isIpv6 ? range.first : range.last);
    const reason = `it is the ${isIpv6 ? "routers' anycast" : "broadcast"} address of ${own}`;
    return isReserved ? { reason, isFatal: true } : null;
  }
  // An interface without a subnet, or with a part of the address's subnet, may well be on the address's link.
  if (at === undefined || subnets.length === 0) return null;
  const isApart = (subnet: string) => !subnets.some((part) => isInSubnet(part.split("/")[0] as IpAddress, subnet));
  const home = all.find((each) => subnetsOf(each).some((subnet) => isInSubnet(address, subnet) && isApart(subnet)));
  if (home === undefined) return null;
  const reason = `${address} is in a subnet of ${home.name}, but its AddressPool announces it at ${at.name}`;
  return { reason, isFatal: false };
}
