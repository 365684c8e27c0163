/** [pure] Sets of addresses, written as lists of prefixes. Invalid prefixes count as empty. */
import type { AddressFamily } from "../../lib/core/address.js";
import { formatPrefix, hostPrefix, parsePrefix } from "../../lib/core/prefix.js";
import type { IpAddress } from "../../lib/core/brands.js";

export const EVERYTHING: Readonly<Record<AddressFamily, string>> = { ipv4: "0.0.0.0/0", ipv6: "::/0" };

export const familyOfPrefix = (prefix: string): AddressFamily => (prefix.includes(":") ? "ipv6" : "ipv4");

/** Returns "4" or "6" followed by the prefix's bits, so that `startsWith` tests containment. Empty if invalid. */
function bitsOf(text: string): readonly string[] {
  const prefix = parsePrefix(text);
  if (prefix === null) return [];
  const bits = prefix.groups.map((group) => group.toString(2).padStart(16, "0")).join("");
  return [(prefix.groups.length === 2 ? "4" : "6") + bits.slice(0, prefix.length)];
}

function prefixOf(text: string): string {
  const bits = text.slice(1);
  const groups = Array.from({ length: text.startsWith("4") ? 2 : 8 }, (_, at) =>
    parseInt(bits.slice(16 * at, 16 * at + 16).padEnd(16, "0"), 2),
  );
  return formatPrefix({ groups, length: bits.length });
}

/** The same prefixes in canonical form, ascending, and each once. */
export const sorted = (prefixes: readonly string[]): readonly string[] =>
  [...new Set(prefixes.flatMap(bitsOf))].sort().map(prefixOf);

/** The shortest list with the same addresses, ascending. */
export function merged(prefixes: readonly string[]): readonly string[] {
  const kept: string[] = [];
  for (let bits of prefixes.flatMap(bitsOf).sort()) {
    if (bits.startsWith(kept.at(-1) ?? "none")) continue;
    while (kept.at(-1) === `${bits.slice(0, -1)}0`) {
      kept.pop();
      bits = bits.slice(0, -1);
    }
    kept.push(bits);
  }
  return kept.map(prefixOf);
}

/** Returns the `prefixes` that overlap one of `others`. */
export function overlapping(prefixes: readonly string[], others: readonly string[]): readonly string[] {
  const wanted = others.flatMap(bitsOf);
  return prefixes.filter((prefix) =>
    bitsOf(prefix).some((bits) => wanted.some((other) => bits.startsWith(other) || other.startsWith(bits))),
  );
}

/** Returns a predicate for addresses within the prefixes. It costs one look-up per distinct prefix length. */
export function containedIn(prefixes: readonly string[]): (address: string) => boolean {
  const all = new Set(prefixes.flatMap(bitsOf));
  const lengths = [...new Set([...all].map(({ length }) => length))];
  return (address) =>
    bitsOf(hostPrefix(address as IpAddress)).some((bits) => lengths.some((length) => all.has(bits.slice(0, length))));
}
