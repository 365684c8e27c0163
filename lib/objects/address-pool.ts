/** AddressPool: addresses that the Managers allocate to Vips (docs/internals/decisions/0108). */
import { type AddressFamily, parseIpAddress } from "../core/address.js";
import {
  type AddressRange,
  familyOfRange,
  includes,
  numberOf,
  parseRange,
  rangeProblem,
} from "../core/address-range.js";
import { LEVEL_OF } from "../core/feature-level.js";
import type { Definition, ShownStatus } from "./definition.js";
import { choice, flag, list, name, record, seconds, since, text, type ValueOf } from "./fields.js";
import { show } from "./problems.js";
import { isMapping } from "./unchecked.js";
import { INTERFACE_NAME, isCommunity } from "../core/network-names.js";
import type { IpAddress } from "../core/brands.js";

const range = text("a range, a prefix or an address", {
  advice: "write it as in 10.0.0.50-10.0.0.59, 10.0.1.0/28 or 10.0.0.7",
  check: (given, complain) => {
    const problem = typeof given === "string" ? rangeProblem(given) : null;
    if (problem !== null) complain([], `${show(given)} ${problem}`);
  },
});

const interfaceName = text("the name of an interface", {
  pattern: INTERFACE_NAME,
  advice: "write it as in eth1 or eth0.30",
});
/** Field for a router's address. It does not use `address`, which would refuse link-local addresses. */
const router = text("an address", {
  accepts: (given) => parseIpAddress(given) !== null,
  advice: "write it as in 10.0.0.1",
});
const community = text("a community", { accepts: isCommunity, advice: 'write it as in "65000:100"' });

const announce = record(
  "a mapping with mode, muxes, interfaces, routers or communities",
  {
    mode: choice("a mode", ["auto", "layer2", "bgp"], {
      default: "auto",
      description:
        "layer2: one MUX answers ARP and neighbour discovery for an address, whatever its setting routes. bgp: only MUXes with routes of the kind bgp or kernel announce it. auto: each MUX does as its settings say.",
    }),
    muxes: list("MUXes", name("name a MUX"), {
      max: 64,
      default: [],
      description: "Names of the MUXes that may announce the addresses, at most 64. Left out: all.",
    }),
    interfaces: list("interfaces", interfaceName, {
      max: 16,
      default: [],
      description:
        "Interfaces of the MUXes at which the addresses may be announced, at most 16. Left out: with layer2 the one whose subnet has the address, or else io.interface; with BGP those of all routers.",
    }),
    routers: list("routers", router, {
      max: 64,
      default: [],
      description:
        "Addresses of the BGP routers that get the routes, at most 64. Only MUXes that have one of them in their settings announce. Left out: all.",
    }),
    communities: list("communities", community, {
      max: 16,
      default: [],
      description: `BGP communities of the routes besides those of the MUXes' settings, at most 16. Only MUXes with routes of the kind bgp announce. Large ones such as 4200000000:1:2, and the names no-export, no-advertise and no-export-subconfed, need feature level ${LEVEL_OF.moreCommunities} of the cluster.`,
    }),
  },
  {
    description: `Where and how the addresses are announced. Left out: by every MUX, as its settings say. Needs feature level ${LEVEL_OF.networks} of the cluster.`,
    check: (given, complain) => {
      if (!isMapping(given) || given["mode"] !== "layer2") return;
      for (const field of ["routers", "communities"])
        if (Array.isArray(given[field]) && given[field].length > 0)
          complain([field], "is for BGP, and the mode is layer2; leave out one of them");
    },
  },
);

export type Announce = ValueOf<typeof announce>;

const kubernetes = record(
  "a mapping with namespaces or shareAcrossNamespaces",
  {
    namespaces: list("namespaces", name("name a namespace"), {
      max: 256,
      default: [],
      description: "Namespaces whose Services may take an address, at most 256. Left out: all.",
    }),
    shareAcrossNamespaces: flag("true lets namespaces share an address", {
      default: false,
      description: "Services of different namespaces share an address if they request it with the same sharing key.",
    }),
  },
  {
    description: `Rules by which controllers for Kubernetes give the addresses to Services. Needs feature level ${LEVEL_OF.poolNamespaces} of the cluster.`,
  },
);

export const RANGES_MAX = 256;

const spec = record("a mapping with addresses", {
  addresses: list("ranges", range, {
    ifEmpty: "empty; list at least one range, prefix or address",
    max: RANGES_MAX,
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
  announce: since(LEVEL_OF.networks, announce),
  kubernetes: since(LEVEL_OF.poolNamespaces, kubernetes),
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
  laterPart: ({ announce: how }) => {
    const subject = how?.communities.find((one) => one.split(":").length !== 2);
    return subject === undefined
      ? null
      : { path: "spec.announce.communities", level: LEVEL_OF.moreCommunities, subject };
  },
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
    ANNOUNCE: ({ announce: how }) =>
      how ? [how.mode, ...how.muxes, ...how.interfaces, ...how.routers, ...how.communities] : "auto",
  },
};

const parsed = new WeakMap<AddressPoolSpec, readonly AddressRange[]>();

/** Returns the pool's valid ranges in order, optionally only those of one `family`. */
export function rangesOf(pool: AddressPoolSpec, family?: AddressFamily): readonly AddressRange[] {
  const ranges = parsed.getOrInsertComputed(pool, () => pool.addresses.flatMap((written) => parseRange(written) ?? []));
  return family === undefined ? ranges : ranges.filter((one) => familyOfRange(one) === family);
}

export const isOpenTo = ({ tenants }: AddressPoolSpec, tenant: string): boolean =>
  tenants.length === 0 || tenants.includes(tenant);

export interface AddressPool {
  readonly name: string;
  readonly spec: AddressPoolSpec;
}

export function poolWith(pools: readonly AddressPool[], address: IpAddress): AddressPool | null {
  if (pools.length === 0) return null;
  const number = numberOf(address);
  return pools.find(({ spec }) => includes(rangesOf(spec), number)) ?? null;
}
