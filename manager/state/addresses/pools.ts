/** Lists the AddressPools that exist after a request, and counts their used and free addresses. */
import { type AddressFamily, familyOf } from "../../../lib/core/address.js";
import { addressAt, type AddressRange, includes, numberOf, sizeOf } from "../../../lib/core/address-range.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { type AddressPool, type AddressPoolSpec, rangesOf } from "../../../lib/objects/address-pool.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import { type DipRecord, poolsNaming } from "../dip-table.js";
import { byText } from "../order.js";
import type { State } from "../state.js";
import { hasAddress } from "./placement.js";

/** Addresses of one family in a pool. */
export interface AddressUsage {
  readonly family: AddressFamily;
  readonly total: bigint;
  readonly used: number;
  readonly resting: number;
  /** Number of free addresses. Addresses of backends, hosts and MUXes do not count as free. */
  readonly free: bigint;
}

/** Pools that exist once the objects are stored, in order of their names. */
export function poolsAfter(state: State, objects: readonly ApplyObject[]): readonly AddressPool[] {
  const specs = new Map<string, AddressPoolSpec>();
  for (const { ref, spec, deleting } of state.objects.all("AddressPool")) if (!deleting) specs.set(ref.name, spec);
  for (const { ref, object } of objects) if (object.kind === "AddressPool") specs.set(ref.name, object.spec);
  return Array.from(specs, ([name, spec]) => ({ name, spec })).sort((a, b) => byText(a.name, b.name));
}

export const isDipInUse = (state: State, dip: DipRecord): boolean =>
  dip.hostId !== null || poolsNaming(dip).size > 0 || state.snat.ownsRanges(dip.dipId);

/** True for the address of a DIP, of its host or of a MUX. A MUX that is not live may return. */
export const isServerAddress = (state: State, address: IpAddress): boolean =>
  state.dips.withAddress(address).some((dip) => isDipInUse(state, dip)) ||
  state.dips.atLocator(address) !== null ||
  state.muxes.all().some((mux) => mux.address === address || mux.addressIpv6 === address || hasAddress(mux, address));

/** Counts the pool's used and free addresses, with one result for each of its address families. */
export function addressUsage(state: State, pool: AddressPoolSpec): readonly AddressUsage[] {
  return (["ipv4", "ipv6"] as const).flatMap((family) => {
    const ranges = rangesOf(pool, family);
    if (ranges.length === 0) return [];
    const total = ranges.reduce((sum, range) => sum + sizeOf(range), 0n);
    const taken = ranges.reduce((sum, range) => sum + state.addresses.countIn(range), 0);
    const resting = state.addresses.rests.filter(({ address }) => includes(ranges, numberOf(address))).length;
    const suspects = total <= state.dips.size ? addressesIn(ranges) : knownAddresses(state, family, ranges);
    const ofServers = suspects.filter((one) => isServerAddress(state, one) && state.addresses.restAt(one) === null);
    const unavailable = taken + ofServers.filter((one) => state.objects.vipAt(one) === null).length;
    return { family, total, used: taken - resting, resting, free: total - BigInt(unavailable) };
  });
}

const addressesIn = (ranges: readonly AddressRange[]): readonly IpAddress[] =>
  ranges.flatMap((range) =>
    Array.from({ length: Number(sizeOf(range)) }, (_, at) => addressAt(range.first + BigInt(at))),
  );

/** Addresses of DIPs, hosts and MUXes within the ranges. O(all DIPs). */
function knownAddresses(state: State, family: AddressFamily, ranges: readonly AddressRange[]): readonly IpAddress[] {
  const known = new Set<IpAddress>();
  const add = (address: IpAddress | null | undefined): void => {
    if (address && familyOf(address) === family) known.add(address);
  };
  for (const { address, locator } of state.dips.all()) for (const one of [address, locator]) add(one);
  for (const { address, addressIpv6 } of state.muxes.all()) for (const one of [address, addressIpv6]) add(one);
  for (const { addresses } of state.muxes.all().flatMap(({ networks }) => networks?.interfaces ?? []))
    for (const own of addresses) add(own.split("/")[0] as IpAddress);
  return [...known].filter((address) => includes(ranges, numberOf(address)));
}
