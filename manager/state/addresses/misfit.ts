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

/** The misfit of an address at each MUX that may announce it, by the MUX's name; null: it fits there. */
export type Misfits = ReadonlyMap<string, Misfit | null>;

/** Returns null if the address fits at every MUX. */
export function misfitsOf(address: IpAddress, placement: Placement | null, muxes: readonly Mux[]): Misfits | null {
  const misfits = new Map<string, Misfit | null>();
  for (const { name, networks } of muxes) {
    const place = placement?.places.find(({ mux }) => mux === name);
    if (networks === undefined || (placement !== null && place === undefined)) continue;
    const isLayer2 = place?.layer2 ?? networks.routes === "layer2";
    misfits.set(name, isLayer2 ? misfitAt(address, networks.interfaces, place?.interfaces[0]) : null);
  }
  return [...misfits.values()].some((misfit) => misfit !== null) ? misfits : null;
}

/** Only MUXes in service count: the others announce nothing, and their networks may be outdated. */
export function mildestMisfit(misfits: Misfits, muxes: readonly Mux[]): Misfit | null {
  const inService = muxes.filter(({ name, state, drain }) => state === "live" && !drain && misfits.has(name));
  const found = inService.map(({ name }) => misfits.get(name) ?? null);
  if (found.includes(null)) return null;
  return found.find((misfit) => misfit?.isFatal === false) ?? found[0] ?? null;
}

/** `named`: the interface that announces the address. Default: the first one, which is the uplink. */
function misfitAt(address: IpAddress, all: readonly MuxInterface[], named?: string): Misfit | null {
  const isIpv6 = familyOf(address) === "ipv6";
  const homes = all.flatMap((each) =>
    subnetsOf(each)
      .filter((subnet) => isInSubnet(address, subnet))
      .map((subnet) => {
        const range = wholePrefix(parsePrefix(subnet)!); // it is a formatted prefix
        const isReserved = sizeOf(range) > 2n && numberOf(address) === (isIpv6 ? range.first : range.last);
        return { name: each.name, subnet, size: sizeOf(range), isReserved };
      }),
  );
  const [home] = homes.sort((a, b) => Number(b.size - a.size));
  if (home === undefined) return null;
  const role = `the ${isIpv6 ? "routers' anycast" : "broadcast"} address`;
  if (home.isReserved) return { reason: `it is ${role} of ${home.subnet}`, isFatal: true };
  const at = all.find(({ name }) => name === named) ?? all[0]!; // `home` is on one of them
  // The clients of a wider subnet ask for the ends of a nested one, but they may be on another link.
  const nested = homes.find(({ name, isReserved }) => name === at.name && isReserved);
  if (nested !== undefined) return { reason: `${address} is ${role} of ${nested.subnet}`, isFatal: false };
  const subnets = subnetsOf(at).filter((subnet) => subnet.includes(":") === isIpv6);
  // An interface without a subnet, or with a part of the address's subnet, may well be on the address's link.
  const isPart = (subnet: string): boolean => isInSubnet(subnet.split("/")[0] as IpAddress, home.subnet);
  if (subnets.length === 0 || subnets.some(isPart)) return null;
  const reason = `${address} is in a subnet of ${home.name}, but its AddressPool announces it at ${at.name}`;
  return { reason, isFatal: false };
}
