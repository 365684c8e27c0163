/** Matches remote addresses against the destinations of an outbound VIP. */
import type { Destinations } from "../../../lib/core/destinations.js";
import type { Acl } from "../../../lib/dataplane/acl.js";
import type { Addresses } from "./addresses.js";
import { everybody, includesPrefix, isInPrefix, parsePrefix, type Prefix } from "./prefix-list.js";

export const NO_MATCH = -1;

interface Measured extends Prefix {
  readonly bits: number;
}

export class DestinationFilter {
  readonly priority: number;
  /** Destination prefixes, longest first; null: all addresses. */
  readonly #destinations: readonly Measured[] | null;
  readonly #except: readonly Measured[];
  readonly #acls = new Map<boolean, Acl>();

  constructor({ destinations, except = [], priority = 0 }: Destinations) {
    this.priority = priority;
    this.#destinations = destinations === undefined ? null : parsed(destinations).sort((a, b) => b.bits - a.bits);
    this.#except = parsed(except);
  }

  /** Length of the longest destination that contains the remote, or `NO_MATCH`. */
  match(addresses: Addresses, remote: number): number {
    const bits = this.#destinations === null ? 0 : firstMatch(this.#destinations, addresses, remote);
    return bits === NO_MATCH || firstMatch(this.#except, addresses, remote) !== NO_MATCH ? NO_MATCH : bits;
  }

  /** Returns the filter as a kernel ACL for one address family. An entry's rank is the result of `match` plus 1. */
  acl(isIpv6: boolean): Acl {
    return this.#acls.getOrInsertComputed(isIpv6, () => this.#compile(isIpv6));
  }

  #compile(isIpv6: boolean): Acl {
    const except = this.#except.filter((prefix) => prefix.isIpv6 === isIpv6);
    const matching = (this.#destinations ?? parsed([everybody(isIpv6)])).filter(
      (prefix) => prefix.isIpv6 === isIpv6 && !except.some((wider) => includesPrefix(wider, prefix)),
    );
    return [
      ...matching.map(({ text, bits }) => ({ prefix: text, allows: true, rank: bits + 1 })),
      ...except.map(({ text }) => ({ prefix: text, allows: false })),
    ];
  }
}

const parsed = (texts: readonly string[]): Measured[] =>
  texts
    .flatMap((text) => parsePrefix(text) ?? [])
    .map((prefix) => ({ ...prefix, bits: Number(prefix.text.split("/")[1]) }));

function firstMatch(prefixes: readonly Measured[], addresses: Addresses, remote: number): number {
  for (let i = 0; i < prefixes.length; i++) {
    const prefix = prefixes[i]!; // i < length
    if (isInPrefix(prefix, addresses, remote)) return prefix.bits;
  }
  return NO_MATCH;
}
