/**
 * Validates AddressPools, and the addresses of Vips against them; see `apply/object-checks`. A Vip that exists keeps
 * its address, whatever becomes of the pools.
 */
import { familyOf } from "../../../lib/core/address.js";
import { type AddressRange, parseRange } from "../../../lib/core/address-range.js";
import { listed } from "../../../lib/core/listed.js";
import { isOpenTo, type AddressPool, poolWith } from "../../../lib/objects/address-pool.js";
import { DEFAULT_TENANT, objectKey } from "../../../lib/objects/kinds.js";
import { WORDS_OF_CAUSE } from "../../../lib/objects/server-problems.js";
import type { VipSpec } from "../../../lib/objects/vip.js";
import type { CheckedObject, ObjectRequest } from "../apply/object-request.js";
import { isVip } from "../vip-map.js";
import { poolsAfter } from "./pools.js";

/** Maximum number of AddressPools of a site. The choice of an address looks at all of them. */
const ADDRESS_POOLS_MAX = 256;

export function checkAddressPools(request: ObjectRequest): void {
  const objects = request.checked.map((object) => object.request);
  const pools = poolsAfter(request.state, objects);
  let hasChangedPool = false;
  for (const object of request.requested.values()) {
    const { ref, object: wanted } = object.request;
    if (!object.isChanged) continue;
    if (wanted.kind === "Vip") checkVipAddress(request, object, wanted.spec, pools);
    if (wanted.kind !== "AddressPool") continue;
    hasChangedPool = true;
    if (ref.tenant !== DEFAULT_TENANT) {
      const what = "it belongs to the site; leave out metadata.tenant, and list who may use it in spec.tenants";
      request.add(object, "INVALID_ARGUMENT", "metadata.tenant", what);
    }
    if (object.before === null && pools.length > ADDRESS_POOLS_MAX)
      request.add(object, "FAILED_PRECONDITION", "metadata.name", `a site holds at most ${ADDRESS_POOLS_MAX} of them`);
  }
  if (hasChangedPool) checkRanges(request, pools);
}

interface WrittenRange extends AddressRange {
  readonly pool: string;
  readonly at: number;
  readonly text: string;
}

/** Checks that no address is in two ranges, whether of one pool or of two. */
function checkRanges(request: ObjectRequest, pools: readonly AddressPool[]): void {
  /** Reports a problem of the range. Returns false, and reports nothing, if the request does not change its pool. */
  const refuse = ({ pool, at, text }: Omit<WrittenRange, keyof AddressRange>, what: string): boolean => {
    const object = request.requested.get(objectKey({ kind: "AddressPool", tenant: DEFAULT_TENANT, name: pool }));
    if (object?.isChanged !== true) return false;
    request.add(object, "INVALID_ARGUMENT", `spec.addresses[${at}]`, `${text} ${what}`);
    return true;
  };
  const ranges = pools.flatMap(({ name: pool, spec }) =>
    spec.addresses.flatMap((text, at): WrittenRange[] => {
      const range = parseRange(text);
      if (range === null) refuse({ pool, at, text }, "is not a range, a prefix or an address");
      return range === null ? [] : [{ ...range, pool, at, text }];
    }),
  );
  const overlaps = ({ text, pool }: WrittenRange): string =>
    `overlaps ${text} of AddressPool ${pool}; list each address once`;
  let reach: WrittenRange | undefined;
  for (const range of ranges.sort((a, b) => Number(a.first - b.first))) {
    if (reach !== undefined && range.first <= reach.last && !refuse(range, overlaps(reach)))
      refuse(reach, overlaps(range));
    if (reach === undefined || range.last > reach.last) reach = range;
  }
}

/** Reason why a Vip of the tenant cannot name this pool; null: it can. */
export function namedPoolProblem(pools: readonly AddressPool[], name: string, tenant: string): string | null {
  const open = pools.filter(({ spec }) => isOpenTo(spec, tenant)).map((pool) => pool.name);
  if (open.includes(name)) return null;
  return `tenant ${tenant} has no AddressPool "${name}" to use; it has ${open.length === 0 ? "none" : listed(open)}`;
}

function checkVipAddress(request: ObjectRequest, object: CheckedObject, vip: VipSpec, pools: readonly AddressPool[]) {
  const { address, addressPool, family } = vip;
  const { tenant } = object.request.ref;
  const before = object.before !== null && isVip(object.before) ? object.before.spec : null;
  const refuse = (field: keyof VipSpec, what: string) =>
    request.add(object, "FAILED_PRECONDITION", `spec.${field}`, what);
  const advice = before === null ? WORDS_OF_CAUSE["address-contradicted"] : "delete the VIP and create another";
  const pool = poolWith(pools, address);
  if (family !== undefined && family !== familyOf(address))
    refuse("family", `its address ${address} is not of family ${family}; ${advice}`);
  if (addressPool !== undefined && addressPool !== before?.addressPool) {
    const problem = namedPoolProblem(pools, addressPool, tenant);
    if (problem !== null) refuse("addressPool", problem);
    else if (pool?.name !== addressPool)
      refuse("addressPool", `its address ${address} is not in AddressPool ${addressPool}; ${advice}`);
  }
  if (before !== null || pool === null) return;
  const rest = request.state.addresses.restAt(address);
  if (!isOpenTo(pool.spec, tenant))
    refuse(
      "address",
      `${address} is in AddressPool ${pool.name}, which does not list tenant ${tenant}; use another address`,
    );
  else if (rest !== null && rest.tenant !== tenant) {
    const seconds = Math.ceil((rest.untilMs - request.state.time.nowMs) / 1_000);
    refuse(
      "address",
      `${address} was that of another tenant, and rests for ${seconds} s; wait, or use another address`,
    );
  }
}
