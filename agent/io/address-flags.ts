/** Addresses that the host's programs in the kernel must know. */
import type { IpAddress } from "../../lib/core/brands.js";
import { GATEWAY, LOCATOR, BACKEND, NEIGHBOUR_SOURCE, ROUTED, SERVER } from "../kernel/host-programs.js";
import type { DipConfig } from "../config.js";
import { RESERVED_ADDRESSES } from "../dataplane/reserved.js";

/**
 * Returns the addresses of backends, and those addresses of this server that backends may reach, with the flags of
 * host.h. `neighbourSources`: see `neighbour-sources.ts`.
 * `addressesOf`: returns the addresses of this server at an interface.
 */
export function addressFlags(
  dips: readonly DipConfig[],
  gateways: readonly IpAddress[],
  neighbourSources: Iterable<IpAddress>,
  addressesOf: (interfaceName: string) => readonly IpAddress[],
): ReadonlyMap<IpAddress, number> {
  const flags = new Map<IpAddress, number>();
  const add = (address: IpAddress, flag: number): unknown => flags.set(address, (flags.get(address) ?? 0) | flag);
  for (const gateway of gateways) add(gateway, GATEWAY);
  for (const source of neighbourSources) add(source, NEIGHBOUR_SOURCE);
  for (const { address, locator, nic, routed } of dips) {
    add(locator, nic === null ? SERVER : LOCATOR);
    add(address, routed === true ? ROUTED : BACKEND);
    if (nic === null && routed !== true) add(address, SERVER); // the programs intercept its replies at any locator
  }
  for (const nic of new Set(dips.flatMap((dip) => dip.nic ?? [])))
    for (const gateway of addressesOf(nic)) if (!RESERVED_ADDRESSES.includes(gateway)) add(gateway, GATEWAY);
  return flags;
}
