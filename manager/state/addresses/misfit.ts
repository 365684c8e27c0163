/** Finds layer-2 addresses that do not fit the subnets of the interface at which they are announced. */
import { familyOf } from "../../../lib/core/address.js";
import { numberOf, sizeOf, wholePrefix } from "../../../lib/core/address-range.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { parsePrefix } from "../../../lib/core/prefix.js";
import type { Placement } from "../../../lib/dataplane/placement.js";
import type { Mux } from "../hosts-and-muxes.js";
import { isInSubnet, subnetsOf } from "./placement.js";

export interface Misfit {
  readonly reason: string;
  /** False if the address can still work, as when both interfaces are on one link. */
  readonly isFatal: boolean;
}

/** Judges by the first MUX that announces the address on layer 2. Null: it fits, or no MUX does. */
export function misfitOf(address: IpAddress, placement: Placement | null, muxes: readonly Mux[]): Misfit | null {
  const place = placement?.places.find(({ layer2 }) => layer2);
  const mux = muxes.find(({ name, networks }) => (placement ? name === place?.mux : networks?.routes === "layer2"));
  const all = mux?.networks?.interfaces ?? [];
  const at = all.find(({ name }) => name === place?.interfaces[0]) ?? all[0];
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
  const [inner] = subnets.map((subnet) => subnet.split("/")[0] as IpAddress);
  if (at === undefined || inner === undefined) return null;
  const home = all.find((each) => subnetsOf(each).some((one) => isInSubnet(address, one) && !isInSubnet(inner, one)));
  if (home === undefined) return null;
  const reason = `${address} is in a subnet of ${home.name}, but its AddressPool announces it at ${at.name}`;
  return { reason, isFatal: false };
}
