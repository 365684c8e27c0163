/**
 * [pure] Converts the addresses of the chart's pools into ranges of AddressPools. In the chart a prefix includes all
 * its addresses, as in MetalLB. In an AddressPool it excludes the first and the last one. These two are appended after
 * all other ranges, so that they are assigned last.
 */
import {
  addressAt,
  type AddressRange,
  familyOfRange,
  includes,
  parseRange,
  wholePrefix,
} from "../../lib/core/address-range.js";
import { formatPrefix, parsePrefix } from "../../lib/core/prefix.js";
import { RANGES_MAX } from "../../lib/objects/address-pool.js";

export interface WrittenPool {
  readonly addresses: readonly string[];
  /** True leaves out the IPv4 addresses that end in .0 or .255. */
  readonly avoidBuggyIPs?: boolean;
}

/** Number of addresses in a /24. */
const BLOCK = 256n;

export const textOf = ({ first, last }: AddressRange): string =>
  first === last ? addressAt(first) : `${addressAt(first)}-${addressAt(last)}`;

/** All addresses that MetalLB reads in the text. Null: it is no range. */
export function wholeRange(text: string): AddressRange | null {
  const prefix = parsePrefix(tidied(text));
  return prefix === null ? parseRange(tidied(text)) : wholePrefix(prefix);
}

/**
 * Returns the AddressPool's ranges for a pool of the chart. The first or last address of a prefix is left out if one of
 * `others`, the ranges of all pools, contains it: release 0.4.0 allowed such an overlap.
 */
export function rangesFor({ addresses, avoidBuggyIPs }: WrittenPool, others: readonly string[]): readonly string[] {
  const taken = others.flatMap((text) => parseRange(tidied(text)) ?? []);
  const entries = addresses.map(tidied).map((text) => {
    const [inner, whole] = [parseRange(text), wholeRange(text)];
    const ends = whole === null ? [] : [...new Set([whole.first, whole.last])].filter((end) => !includes(taken, end));
    return { text, inner, ends };
  });
  const apart = [
    ...entries.map(({ text }) => text),
    ...entries.flatMap(({ ends }) => ends.map((end) => addressAt(end))),
  ];
  const joined = entries.map(({ text, inner, ends }) => {
    if (inner === null) return text;
    const [first, last] = [inner.first - 1n, inner.last + 1n];
    return textOf({ first: ends.includes(first) ? first : inner.first, last: ends.includes(last) ? last : inner.last });
  });
  const ranges = apart.length > RANGES_MAX ? joined : apart;
  return avoidBuggyIPs === true ? ranges.flatMap(withoutBuggy) : ranges;
}

/** Removes spaces, and clears the host bits of a prefix. */
function tidied(text: string): string {
  const bare = text.replaceAll(" ", "");
  const prefix = parsePrefix(bare);
  return prefix === null ? bare : formatPrefix(prefix);
}

/** Splits a range around .0 and .255. It stops at `RANGES_MAX` + 1 pieces, which the Managers refuse anyway. */
function withoutBuggy(text: string): readonly string[] {
  const range = parseRange(text);
  if (range === null || familyOfRange(range) === "ipv6") return [text];
  const pieces: AddressRange[] = [];
  for (let at = range.first - (range.first % BLOCK); at <= range.last && pieces.length <= RANGES_MAX; at += BLOCK) {
    const first = range.first > at ? range.first : at + 1n;
    const last = range.last < at + BLOCK - 1n ? range.last : at + BLOCK - 2n;
    if (first <= last) pieces.push({ first, last });
  }
  return pieces.map(textOf);
}
