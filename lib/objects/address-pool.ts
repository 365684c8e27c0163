/** AddressPool: addresses from which the Managers choose that of a Vip (docs/decisions/0108). */
import type { AddressFamily } from "../core/address.js";
import { type AddressRange, familyOfRange, parseRange, rangeProblem } from "../core/address-range.js";
import { LEVEL_OF } from "../core/feature-level.js";
import type { Definition, ShownStatus } from "./definition.js";
import { flag, list, name, record, seconds, text, type ValueOf } from "./fields.js";
import { show } from "./problems.js";

const range = text("a range, a prefix or an address", {
  advice: "write it as in 10.0.0.50-10.0.0.59, 10.0.1.0/28 or 10.0.0.7",
  check: (given, complain) => {
    const problem = typeof given === "string" ? rangeProblem(given) : null;
    if (problem !== null) complain([], `${show(given)} ${problem}`);
  },
});

const spec = record("a mapping with addresses", {
  addresses: list("ranges", range, {
    ifEmpty: "empty; list at least one range, prefix or address",
    max: 256,
    isAlwaysShown: true,
    description:
      "Ranges such as 10.0.0.50-10.0.0.59, prefixes and single addresses, of both families; 1 to 256. A prefix counts without its network and broadcast address.",
  }),
  tenants: list("tenants", name("name a tenant"), {
    max: 256,
    default: [],
    description: "Tenants whose Vips may have these addresses, at most 256. Left out: all.",
  }),
  automatic: flag("false keeps the addresses for Vips that ask for them", {
    default: true,
    description: "The pool also serves Vips that name no pool.",
  }),
  restSeconds: seconds(0, 3_600, {
    default: 300,
    description: "Time for which the address of a deleted Vip is not chosen for another one, 0 to 3600 seconds.",
  }),
});

export type AddressPoolSpec = ValueOf<typeof spec>;

/** Column with a number for each family. */
const counts =
  (which: "used" | "resting" | "free") =>
  (_spec: AddressPoolSpec, { addresses }: ShownStatus): readonly string[] =>
    addresses.map((usage) => {
      const count = Number(usage[which]);
      const shown = count < 1e9 ? String(count) : count.toExponential(1);
      return addresses.length === 1 ? shown : `${shown}/${usage.family}`;
    });

export const ADDRESS_POOL: Definition<AddressPoolSpec> = {
  description: `Addresses that the Managers give to Vips without one. It belongs to the site, and is stored in tenant default. Needs feature level ${LEVEL_OF.addressPools} of the cluster.`,
  level: LEVEL_OF.addressPools,
  aliases: ["ap"],
  spec,
  columns: {
    ADDRESSES: ({ addresses }) => addresses,
    USED: counts("used"),
    RESTING: counts("resting"),
    FREE: counts("free"),
  },
  wideColumns: {
    TENANTS: ({ tenants }) => (tenants.length === 0 ? "all" : tenants),
    AUTOMATIC: ({ automatic }) => (automatic ? "yes" : "no"),
    REST: ({ restSeconds }) => `${restSeconds || 0} s`,
  },
};

const parsed = new WeakMap<AddressPoolSpec, readonly AddressRange[]>();

/** Valid ranges of the pool in their order; with `family` only those of that one. */
export function rangesOf(pool: AddressPoolSpec, family?: AddressFamily): readonly AddressRange[] {
  const ranges = parsed.get(pool) ?? pool.addresses.flatMap((written) => parseRange(written) ?? []);
  parsed.set(pool, ranges);
  return family === undefined ? ranges : ranges.filter((one) => familyOfRange(one) === family);
}

export const isOpenTo = ({ tenants }: AddressPoolSpec, tenant: string): boolean =>
  tenants.length === 0 || tenants.includes(tenant);
