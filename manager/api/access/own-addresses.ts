/**
 * [pure] Addresses that the operator of a tenant may give to a new Vip. MUXes answer ARP for a VIP, or announce a route
 * to it, and so attract the traffic of any device with this address. Site operators may use any address.
 *
 * The address of a member cannot become a VIP, so a tenant could exhaust an AddressPool by listing them as members.
 */
import { unusableAddress } from "../../../lib/core/address.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { hostPrefix, parsePrefix, prefixContains } from "../../../lib/core/prefix.js";
import { isOpenTo, poolWith } from "../../../lib/objects/address-pool.js";
import { agentlessMembers } from "../../../lib/objects/backend-pool.js";
import { lacksAddress } from "../../../lib/objects/chosen-address.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import type { RequestProblem } from "../../../lib/objects/problems.js";
import { isInNetworks, TENANT_DEFAULTS, type TenantSpec } from "../../../lib/objects/tenant.js";
import { outsideNetworks, serverRefusal } from "../../state/agentless-addresses.js";
import type { AnyStoredObject } from "../../state/objects.js";
import type { StateMachine } from "../../state/state-machine.js";
import { isOfKind } from "../../state/vip-map.js";
import { addressPoolsIn } from "./address-shares.js";

type Facts = Pick<StateMachine, "dipAt" | "muxes" | "object" | "objects" | "servers">;

/** Checks the addresses of new Vips and members. The state machine checks that an AddressPool is open to the tenant. */
export function addressProblems(
  objects: readonly ApplyObject[],
  vipPrefixes: readonly string[],
  state: Facts,
): RequestProblem[] {
  const pools = addressPoolsIn(state);
  const serverAddresses = new Set([...state.servers.members(), ...state.muxes()].map(({ address }) => address));
  const subnets = state.muxes().flatMap(({ networks }) => networks?.interfaces.flatMap((one) => one.addresses) ?? []);
  const mayTake = (address: IpAddress, tenant: string): boolean => {
    if (serverAddresses.has(address) || subnets.some((own) => own.startsWith(`${address}/`))) return false;
    if (poolWith(pools, address) !== null || isWithin(vipPrefixes, address)) return true;
    return (
      !isWithin(subnets, address) &&
      (pools.length === 0 || isWithin(tenantSpecOf(tenant, state).addressSpaces, address))
    );
  };
  return objects.flatMap((wanted, at): RequestProblem[] => {
    const { ref, object } = wanted;
    if (object.kind === "BackendPool") {
      const stored = state.object(ref);
      const had = stored !== null && isOfKind("BackendPool", stored) ? stored.spec.members : [];
      const carried = new Set(had.flatMap(({ dip, agentless }) => (agentless ? dip : [])));
      return object.spec.members.flatMap(({ dip, agentless }, member): RequestProblem[] => {
        // Checked here, because the state machine allows any address in the tenant "default", for site operators.
        if (agentless && !carried.has(dip) && !isInNetworks(tenantSpecOf(ref.tenant, state), dip))
          return [
            {
              object: at,
              path: `spec.members[${member}].dip`,
              message: outsideNetworks(ref.tenant, dip),
              code: "PERMISSION_DENIED",
            },
          ];
        if (poolWith(pools, dip) === null || had.some((one) => one.dip === dip)) return [];
        if ((state.dipAt(ref.tenant, dip)?.hostId ?? null) !== null) return [];
        const message = `${dip} is an address for VIPs, and no host runs it for tenant ${ref.tenant}; name a backend`;
        return [{ object: at, path: `spec.members[${member}].dip`, message, code: "PERMISSION_DENIED" }];
      });
    }
    if (object.kind !== "Vip" || lacksAddress(wanted) || state.object(ref) !== null) return [];
    const { address } = object.spec;
    if (mayTake(address, ref.tenant)) return [];
    const message = `${address} is not an address for tenant ${ref.tenant}; use one of an AddressPool, or ask an operator of the site`;
    return [{ object: at, path: "spec.address", message, code: "PERMISSION_DENIED" }];
  });
}

const isWithin = (prefixes: readonly string[], address: IpAddress): boolean =>
  prefixes.flatMap((text) => parsePrefix(text) ?? []).some((prefix) => prefixContains(prefix, address));

function tenantSpecOf(name: string, state: Facts): TenantSpec {
  const stored = state.object({ kind: "Tenant", tenant: name, name });
  return stored !== null && isOfKind("Tenant", stored) ? stored.spec : TENANT_DEFAULTS;
}

/** Refuses new agentless members at the addresses of replicas, which the state machine does not know. */
export function replicaProblems(
  objects: readonly ApplyObject[],
  replicas: readonly string[],
  state: Facts,
): RequestProblem[] {
  return objects.flatMap(({ ref, object }, at) => {
    if (object.kind !== "BackendPool") return [];
    const stored = state.object(ref);
    const had = stored !== null && isOfKind("BackendPool", stored) ? agentlessMembers(stored.spec) : [];
    return agentlessMembers(object.spec).flatMap((member): RequestProblem[] => {
      const { dip } = member;
      if (!replicas.some((one) => one.replace(/^\[|\]?:\d+$/g, "") === dip) || unusableAddress(dip) !== null) return [];
      const wanted = objects.find((one) => one.ref.kind === "Tenant" && one.ref.name === ref.tenant)?.object;
      const { agentlessNetworks } = wanted?.kind === "Tenant" ? wanted.spec : tenantSpecOf(ref.tenant, state);
      const isAllowed = agentlessNetworks?.includes(hostPrefix(dip)) === true || had.some((one) => one.dip === dip);
      if (isAllowed || (state.dipAt(ref.tenant, dip)?.hostId ?? null) !== null) return [];
      const path = `spec.members[${object.spec.members.indexOf(member)}].dip`;
      return [{ object: at, path, message: serverRefusal(ref.tenant, dip), code: "FAILED_PRECONDITION" }];
    });
  });
}

/** The AddressPools as the operator of a tenant sees them: those that it may use, without the other tenants' names. */
export const poolsSeenBy = (tenant: string, state: Facts): readonly AnyStoredObject[] =>
  state.objects("AddressPool", null).flatMap((pool) => {
    if (!isOfKind("AddressPool", pool) || !isOpenTo(pool.spec, tenant)) return [];
    return { ...pool, spec: { ...pool.spec, tenants: pool.spec.tenants.filter((one) => one === tenant) } };
  });
