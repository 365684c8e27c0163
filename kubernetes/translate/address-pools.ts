/** [pure] The AddressPools that the controller's tenant may use, and their rules for namespaces. */
import type { ApiObject } from "../../lib/client/index.js";
import { type AddressFamily, parseIpAddress } from "../../lib/core/address.js";
import { type AddressRange, familyOfRange, includes, numberOf, parseRange } from "../../lib/core/address-range.js";

export interface AddressPool {
  readonly name: string;
  readonly ranges: readonly AddressRange[];
  readonly isAutomatic: boolean;
  /** Namespaces that may use the pool; empty: all. */
  readonly namespaces: readonly string[];
  readonly isSharedAcrossNamespaces: boolean;
}

export interface AddressPools {
  readonly all: readonly AddressPool[];
  /** False if `all` may lack pools: Managers of release 0.3.0 list none for the operator of a tenant. */
  readonly isComplete: boolean;
}

export const readAddressPools = (objects: readonly ApiObject[], tenant: string): readonly AddressPool[] =>
  objects.flatMap(({ metadata, addressPool: spec }) => {
    if (spec?.tenants?.length && !spec.tenants.includes(tenant)) return [];
    return {
      name: metadata?.name ?? "",
      ranges: (spec?.addresses ?? []).flatMap((text) => parseRange(text) ?? []),
      isAutomatic: spec?.automatic !== false,
      namespaces: spec?.kubernetes?.namespaces ?? [],
      isSharedAcrossNamespaces: spec?.kubernetes?.shareAcrossNamespaces === true,
    };
  });

export function poolOf({ all }: AddressPools, text: string): AddressPool | undefined {
  const address = parseIpAddress(text);
  return address === null ? undefined : all.find(({ ranges }) => includes(ranges, numberOf(address)));
}

export const admits = ({ namespaces }: AddressPool, namespace: string | null): boolean =>
  namespaces.length === 0 || namespaces.some((one) => one === namespace);

/** Pools to try if a Service names none, first those that list its namespace. "" lets the Managers choose. */
export function automaticPools(
  pools: AddressPools,
  namespace: string | null,
  family: AddressFamily,
): readonly string[] {
  if (!pools.isComplete) return [""];
  const automatic = pools.all.filter(
    ({ isAutomatic, ranges }) => isAutomatic && ranges.some((range) => familyOfRange(range) === family),
  );
  const isForAll = ({ namespaces }: AddressPool): boolean => namespaces.length === 0;
  if (automatic.length > 0 && automatic.every(isForAll)) return [""];
  const open = automatic.filter((pool) => admits(pool, namespace));
  return open.sort((a, b) => Number(isForAll(a)) - Number(isForAll(b))).map(({ name }) => name);
}
