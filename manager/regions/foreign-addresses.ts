/**
 * [pure] Addresses that the checks of a tenant may not reach. The Managers connect from inside the site, where the
 * tenant itself may have no access, and the tenant reads the results.
 *
 * Pool membership does not prove ownership: a tenant could list any address, and so block other tenants' checks.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { parsePrefix, prefixContains } from "../../lib/core/prefix.js";
import { DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import type { StateMachine } from "../state/state-machine.js";
import { isOfKind } from "../state/vip-map.js";

export type AddressFacts = Pick<StateMachine, "dipAtLocator" | "object" | "objects" | "tenantsAt" | "vipAt">;

/** RFC 1918, RFC 6598 and RFC 4193. */
const PRIVATE = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"];

export const isInPrefixes = (address: IpAddress, prefixes: readonly string[]): boolean =>
  prefixes.some((text) => {
    const prefix = parsePrefix(text);
    return prefix !== null && prefixContains(prefix, address);
  });

/** Returns the reason why the tenant may not check the address, or null if it may. The text names no other tenant. */
export function foreignAddress(address: IpAddress, tenant: string, state: AddressFacts): string | null {
  const foreign = `not an address of tenant ${tenant}`;
  const vip = state.vipAt(address);
  if (vip !== null) {
    const isOpen = vip.spec.scope === "public" && vip.spec.reach !== "region";
    return isOpen || vip.ref.tenant === tenant ? null : foreign;
  }
  // Tenants may use the same addresses. The Managers reach the backend that has it as its locator.
  const backend = state.dipAtLocator(address);
  if (backend !== null && backend.hostId !== null) return backend.tenant === tenant ? null : foreign;
  if (!isInPrefixes(address, PRIVATE)) return null;
  const object = state.object({ kind: "Tenant", tenant, name: tenant });
  const spaces = isOfKind("Tenant", object) ? object.spec.addressSpaces : [];
  if (isInPrefixes(address, spaces)) return null;
  // The default tenant is that of the site's own operators, whose other regions have private addresses, too.
  if (tenant !== DEFAULT_TENANT) {
    if (spaces.length > 0) return `outside the addressSpaces of tenant ${tenant}`;
    const isAssigned = state
      .objects("Tenant", null)
      .some((other) => isOfKind("Tenant", other) && isInPrefixes(address, other.spec.addressSpaces));
    if (isAssigned) return foreign;
  }
  return state.tenantsAt(address).some((other) => other !== tenant) ? foreign : null;
}
