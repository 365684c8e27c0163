/**
 * Addresses that carriers may connect to. A carrier uses its server's own address, which firewalls and services trust
 * more than a client's. A tenant must therefore not reach the site's servers or other tenants through it.
 */
import { unusableAddress } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { hostPrefix } from "../../lib/core/prefix.js";
import { isInNetworks, type TenantSpec } from "../../lib/objects/tenant.js";
import type { State } from "./state.js";

/**
 * Addresses of the site's servers. `sparesJoining` leaves out a server whose agent is about to register: it is a
 * backend that gets an agent, and its carriers serve until then.
 */
export function serverAddresses({ hosts, muxes, servers }: State, sparesJoining = false): ReadonlySet<string> {
  const all = new Set<string | undefined>(hosts.all().flatMap(({ server }) => server?.addresses ?? []));
  for (const { state, address, addressIpv6, networks } of muxes.all()) {
    if (state === "left") continue;
    const ofInterfaces = networks?.interfaces.flatMap(({ addresses }) => addresses.map((own) => own.split("/")[0]));
    for (const own of [address, addressIpv6, ...(ofInterfaces ?? [])]) all.add(own);
  }
  for (const { name, address, roles } of servers.members())
    if (sparesJoining && roles.includes("host") && hosts.named(name) === null) all.delete(address);
    else all.add(address);
  return all as ReadonlySet<string>;
}

/** Returns the reason if the tenant's `agentlessNetworks` do not allow the address, or null. */
export function networkRefusal(tenant: string, spec: TenantSpec, address: IpAddress): string | null {
  const isOpen = tenant === "default" && (spec.agentlessNetworks ?? []).length === 0;
  return isOpen || isInNetworks(spec, address) ? null : outsideNetworks(tenant, address);
}

export const outsideNetworks = (tenant: string, address: IpAddress): string =>
  `${address} lies in none of the agentlessNetworks of tenant ${tenant}; an operator of the site can add it there`;

/** Returns the reason why no host may carry to the address now, or null. `servers`: see `serverAddresses`. */
export function addressRefusal(
  { dips, objects }: State,
  tenant: string,
  address: IpAddress,
  servers: ReadonlySet<string>,
  { agentlessNetworks }: TenantSpec = objects.tenantSpec(tenant),
): string | null {
  const unusable = unusableAddress(address);
  if (unusable !== null) return `${address} is ${unusable}`;
  if ((dips.find(tenant, address)?.hostId ?? null) !== null) return null;
  const hosted = [...dips.withAddress(address), ...dips.allAtLocator(address)].filter(({ hostId }) => hostId !== null);
  if (hosted.some((dip) => dip.tenant !== tenant)) return `${address} belongs to a backend of another tenant`;
  const exact = hostPrefix(address);
  if (agentlessNetworks?.includes(exact) === true || (hosted.length === 0 && !servers.has(address))) return null;
  return serverRefusal(tenant, address);
}

export const serverRefusal = (tenant: string, address: IpAddress): string =>
  `${address} belongs to a server of this site; to allow it, add ${hostPrefix(address)} to the agentlessNetworks of tenant ${tenant}`;
