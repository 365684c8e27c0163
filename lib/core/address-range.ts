/**
 * Ranges of addresses, written as "10.0.0.50-10.0.0.59", "10.0.1.0/28" or "10.0.0.7". Addresses of both families map to
 * one bigint space, with IPv4 below IPv6. The replicated state machine uses `parseRange`, so its results must not
 * change.
 */
import { type AddressFamily, formatIpv4, formatIpv6, parseIpAddress, parseIpv4, parseIpv6 } from "./address.js";
import type { IpAddress, Ipv4 } from "./brands.js";
import { formatPrefix, parsePrefix, type Prefix } from "./prefix.js";

/** [first, last], of one family. */
export interface AddressRange {
  readonly first: bigint;
  readonly last: bigint;
}

/** The bigint that represents the IPv6 address "::". */
const IPV6_FIRST = 1n << 128n;

const numberOfGroups = (groups: readonly number[]): bigint =>
  groups.reduce((sum, group) => (sum << 16n) + BigInt(group), groups.length === 8 ? 1n : 0n);

export function numberOf(address: IpAddress): bigint {
  const v4 = parseIpv4(address);
  return v4 === null ? numberOfGroups(parseIpv6(address) ?? []) : BigInt(v4);
}

export function addressAt(number: bigint): IpAddress {
  if (number < IPV6_FIRST) return formatIpv4(Number(number) as Ipv4);
  return formatIpv6(Array.from({ length: 8 }, (_, at) => Number((number >> BigInt(112 - 16 * at)) & 0xffffn)));
}

export const familyOfRange = ({ first }: AddressRange): AddressFamily => (first < IPV6_FIRST ? "ipv4" : "ipv6");
export const sizeOf = ({ first, last }: AddressRange): bigint => last - first + 1n;
const overlap = (a: AddressRange, b: AddressRange): boolean => a.first <= b.last && b.first <= a.last;
export const includes = (ranges: readonly AddressRange[], number: bigint): boolean =>
  ranges.some(({ first, last }) => first <= number && number <= last);

export function wholePrefix({ groups, length }: Prefix): AddressRange {
  const first = numberOfGroups(groups);
  return { first, last: first + (1n << BigInt(groups.length * 16 - length)) - 1n };
}

/**
 * Returns null for invalid text. A prefix of more than two addresses yields only those that a server may have: not the
 * first (network, or Subnet-Router anycast of RFC 4291 §2.6.1), and in IPv4 not the last (broadcast).
 */
export function parseRange(text: string): AddressRange | null {
  const prefix = parsePrefix(text);
  if (prefix !== null) {
    const whole = wholePrefix(prefix);
    if (sizeOf(whole) <= 2n) return whole;
    return { first: whole.first + 1n, last: familyOfRange(whole) === "ipv4" ? whole.last - 1n : whole.last };
  }
  const [from = null, to = from, ...rest] = text.split("-").map(parseIpAddress);
  if (from === null || to === null || rest.length > 0) return null;
  const [first, last] = [numberOf(from), numberOf(to)];
  return first <= last && first < IPV6_FIRST === last < IPV6_FIRST ? { first, last } : null;
}

/** Prefixes without addresses for services (RFC 6890). ::/64 has the loopback and the IPv4-mapped addresses. */
const UNUSABLE = ["0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3", "::/64", "fe80::/10", "ff00::/8"];

/** Returns why the text is not a range of usable addresses, as the predicate of a sentence; null: it is valid. */
export function rangeProblem(text: string): string | null {
  const range = parseRange(text);
  if (range === null) {
    const reversed = text.split("-").reverse().join("-");
    if (parseRange(reversed) !== null) return `ends before it begins; write ${reversed}`;
    return "is not a range, a prefix or an address; write it as in 10.0.0.50-10.0.0.59, 10.0.1.0/28 or 10.0.0.7";
  }
  const prefix = parsePrefix(text);
  if (prefix !== null && formatPrefix(prefix) !== `${parseIpAddress(text.split("/")[0] ?? "") ?? ""}/${prefix.length}`)
    return `has bits below its length; write ${formatPrefix(prefix)}`;
  const unusable = UNUSABLE.find((one) => overlap(range, wholePrefix(parsePrefix(one)!))); // they are prefixes
  return unusable === undefined ? null : `has addresses of ${unusable}, which no service can have`;
}
