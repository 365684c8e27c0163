/**
 * [pure] Addresses that a tenant holds in the AddressPools that it shares with others, for `tenant-shares`. Released
 * addresses in quarantine count too, or a tenant could exhaust a pool by deleting and creating Vips.
 */
import { familyOf } from "../../../lib/core/address.js";
import { includes, numberOf, sizeOf } from "../../../lib/core/address-range.js";
import { listed } from "../../../lib/core/listed.js";
import { isOpenTo, rangesOf, type AddressPool, poolWith } from "../../../lib/objects/address-pool.js";
import { addressOf, lacksAddress } from "../../../lib/objects/chosen-address.js";
import { type ApplyObject, objectKey } from "../../../lib/objects/kinds.js";
import type { StateMachine } from "../../state/state-machine.js";
import { isOfKind, isVip } from "../../state/vip-map.js";

export type AddressFacts = Pick<StateMachine, "object" | "objects" | "restingAddresses" | "withAddresses">;

/** Addresses of one family in the pools that could serve a Vip. */
interface AddressStock {
  /** Index in the request of the last Vip that gets one of these addresses. */
  readonly object: number;
  /** Text such as "AddressPool default". */
  readonly where: string;
  readonly size: number;
  /** Numbers of addresses that this tenant and all other tenants hold after the request. */
  readonly own: number;
  readonly others: number;
}

export const addressPoolsIn = (state: Pick<StateMachine, "objects">): readonly AddressPool[] =>
  state
    .objects("AddressPool", null)
    .flatMap((pool) =>
      isOfKind("AddressPool", pool) && !pool.deleting ? { name: pool.ref.name, spec: pool.spec } : [],
    );

/** Usage of the shared pools that supply the new Vips in `objects`. `open`: objects of the requests in progress. */
export function addressStocks(
  tenant: string,
  objects: readonly ApplyObject[],
  open: readonly ApplyObject[],
  state: AddressFacts,
): readonly AddressStock[] {
  const isShared = ({ spec: { tenants } }: AddressPool) =>
    tenants.length === 0 || tenants.some((one) => one !== tenant);
  const pools = addressPoolsIn(state).filter((pool) => isOpenTo(pool.spec, tenant) && isShared(pool));
  if (pools.length === 0) return [];
  const keys = new Set(objects.map(({ ref }) => objectKey(ref)));
  const earlier = open.filter(({ ref }) => !keys.has(objectKey(ref))); // a request may be a retry of an open one
  const completed = state.withAddresses([...earlier, ...objects]);
  const sources = new Map(
    objects.flatMap((wanted, object) => {
      const vip = completed[earlier.length + object] ?? wanted;
      if (vip.object.kind !== "Vip" || lacksAddress(vip) || state.object(vip.ref) !== null) return [];
      const { address, addressPool } = vip.object.spec;
      const pool = poolWith(pools, address);
      if (pool === null) return [];
      const from =
        lacksAddress(wanted) && addressPool === undefined ? pools.filter(({ spec }) => spec.automatic) : [pool];
      const family = familyOf(address);
      return [[`${family} ${from.map(({ name }) => name).join()}`, { object, from, family }] as const];
    }),
  );
  if (sources.size === 0) return [];
  const holders = new Map([
    ...state.restingAddresses().map((rest) => [rest.address, rest.tenant] as const),
    ...state.objects("Vip", null).flatMap((vip) => (isVip(vip) ? [[vip.spec.address, vip.ref.tenant] as const] : [])),
    ...completed.flatMap((vip) => {
      const address = addressOf(vip);
      return address ? [[address, vip.ref.tenant] as const] : [];
    }),
  ]);
  return Array.from(sources.values(), ({ object, from, family }) => {
    const ranges = from.flatMap(({ spec }) => rangesOf(spec, family));
    const held = [...holders].filter(([address]) => includes(ranges, numberOf(address)));
    const own = held.filter(([, holder]) => holder === tenant).length;
    const size = Number(ranges.reduce((sum, range) => sum + sizeOf(range), 0n));
    return {
      object,
      where: `AddressPool ${listed(from.map(({ name }) => name))}`,
      size,
      own,
      others: held.length - own,
    };
  });
}
