/** UPDATE messages of a speaker that originates host routes (RFC 4271 §4.3, RFC 4760 for IPv6). */
import { familyOf, type AddressFamily } from "../../../lib/core/address.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import type { Community } from "./community.js";
import { AS_TRANS } from "./open.js";
import { addressBytes, AFI, message, SAFI_UNICAST, u16, u32, UPDATE } from "./wire.js";

/**
 * Maximum number of routes per message: 200 IPv6 routes have 3,400 bytes and all attributes at most 680; a message has
 * room for 4,096.
 */
const ROUTES_PER_UPDATE = 200;

const WELL_KNOWN = 0x40;
const OPTIONAL = 0x80;
const OPTIONAL_TRANSITIVE = 0xc0;
const EXTENDED_LENGTH = 0x10;

const ORIGIN = 1;
const AS_PATH = 2;
const NEXT_HOP = 3;
const LOCAL_PREF = 5;
const COMMUNITIES = 8;
const MP_REACH_NLRI = 14;
const MP_UNREACH_NLRI = 15;
const AS4_PATH = 17;
const LARGE_COMMUNITY = 32;

const ORIGIN_IGP = 0;
const AS_SEQUENCE = 2;

/** Attributes that all routes of one session share. */
export interface RouteAttributes {
  readonly asn: number;
  /** True if the router is in the same AS. It then gets the local preference and an empty AS path. */
  readonly isInternal: boolean;
  /** True if AS numbers have four bytes. */
  readonly hasLongAsns: boolean;
  readonly nextHops: NextHops;
  /** Own address of a link-local session. It is part of each IPv6 next hop (RFC 2545 §3). */
  readonly linkLocal?: IpAddress | null;
  /** True if the router accepts IPv6 next hops for IPv4 routes. A link-local session then uses them (RFC 8950). */
  readonly hasExtendedNextHop?: boolean;
  readonly localPreference: number;
  readonly communities: readonly Community[];
}

/** Next hop per address family. Null: routes of that family cannot be announced. */
export type NextHops = Readonly<Record<AddressFamily, IpAddress | null>>;

/** `routes` are VIPs whose family has a next hop. */
export function encodeAnnouncements(routes: readonly IpAddress[], attributes: RouteAttributes): readonly Uint8Array[] {
  const common = [...attribute(WELL_KNOWN, ORIGIN, [ORIGIN_IGP]), ...asPath(attributes)];
  const {
    nextHops,
    linkLocal = null,
    hasExtendedNextHop = false,
    isInternal,
    localPreference,
    communities,
  } = attributes;
  const small = communities.filter((one) => typeof one === "number").flatMap(u32);
  const large = communities.filter((one) => typeof one === "bigint").flatMap(u96);
  const optional = [
    ...(isInternal ? attribute(WELL_KNOWN, LOCAL_PREF, u32(localPreference)) : []),
    ...(small.length === 0 ? [] : attribute(OPTIONAL_TRANSITIVE, COMMUNITIES, small)),
    ...as4Path(attributes),
    ...(large.length === 0 ? [] : attribute(OPTIONAL_TRANSITIVE, LARGE_COMMUNITY, large)),
  ];
  const overIpv6 = (family: AddressFamily, chunk: readonly IpAddress[]): Uint8Array => {
    const nextHop = [nextHops.ipv6 ?? linkLocal, linkLocal].flatMap((hop) => (hop === null ? [] : addressBytes(hop)));
    const reach = [...u16(AFI[family]), SAFI_UNICAST, nextHop.length, ...nextHop, 0, ...prefixes(chunk)];
    return update([], [...attribute(OPTIONAL, MP_REACH_NLRI, reach), ...common, ...optional], []);
  };
  return [
    ...chunks(routes, "ipv4").map((chunk) => {
      if (linkLocal !== null && hasExtendedNextHop) return overIpv6("ipv4", chunk);
      const nextHop = attribute(WELL_KNOWN, NEXT_HOP, addressBytes(nextHops.ipv4!)); // guaranteed by the caller
      return update([], [...common, ...nextHop, ...optional], prefixes(chunk));
    }),
    ...chunks(routes, "ipv6").map((chunk) => overIpv6("ipv6", chunk)),
  ];
}

export function encodeWithdrawals(routes: readonly IpAddress[]): readonly Uint8Array[] {
  return [
    ...chunks(routes, "ipv4").map((chunk) => update(prefixes(chunk), [], [])),
    ...chunks(routes, "ipv6").map((chunk) => {
      const unreach = [...u16(AFI.ipv6), SAFI_UNICAST, ...prefixes(chunk)];
      return update([], attribute(OPTIONAL, MP_UNREACH_NLRI, unreach), []);
    }),
  ];
}

/** Returns the End-of-RIB marker (RFC 4724 §2). The router then forgets the routes of former sessions. */
export const encodeEndOfRoutes = (family: AddressFamily): Uint8Array =>
  update([], family === "ipv4" ? [] : attribute(OPTIONAL, MP_UNREACH_NLRI, [...u16(AFI.ipv6), SAFI_UNICAST]), []);

function update(withdrawn: readonly number[], attributes: readonly number[], nlri: readonly number[]): Uint8Array {
  return message(UPDATE, [...u16(withdrawn.length), ...withdrawn, ...u16(attributes.length), ...attributes, ...nlri]);
}

function attribute(flags: number, type: number, value: readonly number[]): number[] {
  return value.length > 255
    ? [flags | EXTENDED_LENGTH, type, ...u16(value.length), ...value]
    : [flags, type, value.length, ...value];
}

const u96 = (value: bigint): number[] =>
  [64n, 32n, 0n].flatMap((shift) => u32(Number(BigInt.asUintN(32, value >> shift))));

function asPath({ asn, isInternal, hasLongAsns }: RouteAttributes): number[] {
  if (isInternal) return attribute(WELL_KNOWN, AS_PATH, []);
  const number = hasLongAsns ? u32(asn) : u16(asn > 0xffff ? AS_TRANS : asn);
  return attribute(WELL_KNOWN, AS_PATH, [AS_SEQUENCE, 1, ...number]);
}

/** The full AS path, if the short one contains `AS_TRANS` (RFC 6793 §4.2.2). */
function as4Path({ asn, isInternal, hasLongAsns }: RouteAttributes): number[] {
  if (isInternal || hasLongAsns || asn <= 0xffff) return [];
  return attribute(OPTIONAL_TRANSITIVE, AS4_PATH, [AS_SEQUENCE, 1, ...u32(asn)]);
}

const prefixes = (routes: readonly IpAddress[]): number[] =>
  routes.flatMap((route) => {
    const bytes = addressBytes(route);
    return [bytes.length * 8, ...bytes];
  });

function chunks(routes: readonly IpAddress[], family: AddressFamily): readonly (readonly IpAddress[])[] {
  const all = routes.filter((route) => familyOf(route) === family);
  return Array.from({ length: Math.ceil(all.length / ROUTES_PER_UPDATE) }, (_, index) =>
    all.slice(index * ROUTES_PER_UPDATE, (index + 1) * ROUTES_PER_UPDATE),
  );
}
