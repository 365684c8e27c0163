/**
 * Addresses that carriers may connect to. A carrier uses its server's own address, which firewalls and services trust
 * more than a client's. A tenant must therefore not reach the site's servers or other tenants through it.
 */
import { unusableAddress } from "../../lib/core/address.js";
import type { HostId, IpAddress } from "../../lib/core/brands.js";
import { hostPrefix } from "../../lib/core/prefix.js";
import { isInNetworks, type TenantSpec } from "../../lib/objects/tenant.js";
import type { Host } from "./hosts-and-muxes.js";
import type { State } from "./state.js";

/**
 * Addresses of the site's servers. `sparesJoining` leaves out joined servers whose agents have not registered yet: each
 * may be an agentless backend that is getting an agent. `except`: further servers to leave out, by name.
 */
export function serverAddresses(
  { hosts, muxes, servers }: State,
  sparesJoining = false,
  except: readonly string[] = [],
): ReadonlySet<string> {
  const joining = servers.members().filter(({ name, roles }) => roles.includes("host") && hosts.named(name) === null);
  const spared = new Set([...except, ...(sparesJoining ? joining.map(({ name }) => name) : [])]);
  const isMeant = ({ name }: { readonly name: string }): boolean => !spared.has(name);
  const all = new Set<string | undefined>(
    hosts.all().flatMap((host) => (isMeant(host) && host.server?.addresses) || []),
  );
  for (const { state, address, addressIpv6, networks } of muxes.all().filter(isMeant)) {
    if (state === "left") continue;
    const ofInterfaces = networks?.interfaces.flatMap(({ addresses }) => addresses.map((own) => own.split("/")[0]));
    for (const own of [address, addressIpv6, ...(ofInterfaces ?? [])]) all.add(own);
  }
  for (const { address } of servers.members().filter(isMeant)) all.add(address);
  return all as ReadonlySet<string>;
}

/** Returns the reason if the tenant's `agentlessNetworks` do not allow the address, or null. */
export function networkRefusal(tenant: string, spec: TenantSpec, address: IpAddress): string | null {
  const isOpen = tenant === "default" && (spec.agentlessNetworks ?? []).length === 0;
  return isOpen || isInNetworks(spec, address) ? null : outsideNetworks(tenant, address);
}

export const outsideNetworks = (tenant: string, address: IpAddress): string =>
  `${address} lies in none of the agentlessNetworks of tenant ${tenant}; an operator of the site can add it there`;

/** Returns the reason why a new member may not have the address, or null. `servers`: see `serverAddresses`. */
export function addressRefusal(
  { dips }: State,
  tenant: string,
  address: IpAddress,
  servers: ReadonlySet<string>,
  { agentlessNetworks }: TenantSpec,
): string | null {
  const unusable = unusableAddress(address);
  if (unusable !== null) return `${address} is ${unusable}`;
  const own = dips.find(tenant, address);
  const isOwn = own !== null && own.hostId !== null;
  if (isOwn && own.locator === address) return null;
  const reached = dips.allAtLocator(address).filter(({ hostId }) => hostId !== null);
  if (reached.some((dip) => dip.tenant !== tenant)) return ofOtherTenant(address);
  const isServer = reached.length > 0 || servers.has(address);
  return isServer && agentlessNetworks?.includes(hostPrefix(address)) !== true ? serverRefusal(tenant, address) : null;
}

/** Refuses an address that only other tenants' backends have. For new members only: tenants may share addresses. */
export function sharingRefusal({ dips }: State, tenant: string, address: IpAddress): string | null {
  const hosted = dips.withAddress(address).filter(({ hostId }) => hostId !== null);
  return hosted.length > 0 && hosted.every((dip) => dip.tenant !== tenant) ? ofOtherTenant(address) : null;
}

/**
 * Returns the reason why no host may carry a stored member any more, or null. A server's address stays allowed if the
 * server is a backend of this tenant under another address: the tenant can expose all its ports anyway. It also stays
 * allowed if the server is bound to a tenant, because that server could report any address.
 */
export function carrierRefusal(state: State, tenant: string, address: IpAddress, servers: ReadonlySet<string>) {
  const { dips, hosts, objects } = state;
  const refusal = addressRefusal(state, tenant, address, servers, objects.tenantSpec(tenant));
  if (refusal !== serverRefusal(tenant, address)) return refusal;
  const isOwn = (locator: IpAddress, hostId: HostId): boolean => {
    const dip = dips.find(tenant, locator);
    return dip?.hostId === hostId && dip.locator === locator;
  };
  const isHarmless = ({ hostId, name, server }: Host): boolean =>
    server?.addresses.includes(address) === true &&
    (state.servers.named(name)?.tenant !== undefined || server.locators.some((locator) => isOwn(locator, hostId)));
  const spared = hosts.all().flatMap((host) => (isHarmless(host) ? host.name : []));
  return spared.length === 0 || serverAddresses(state, true, spared).has(address) ? refusal : null;
}

const ofOtherTenant = (address: IpAddress): string => `${address} belongs to a backend of another tenant`;

export const serverRefusal = (tenant: string, address: IpAddress): string =>
  `${address} belongs to a server of this site; to allow it, add ${hostPrefix(address)} to the agentlessNetworks of tenant ${tenant}`;
