/**
 * Short list of IPv4 and IPv6 prefixes: the destinations that need no source NAT. It is searched once per new outbound
 * flow.
 */
import { parseIpv4 } from "../../../lib/core/address.js";
import type { Acl } from "../../../lib/dataplane/acl.js";
import { addressWords } from "../../../lib/packet/address-words.js";
import { type Addresses, isIpv6Number } from "./addresses.js";

export interface Prefix {
  readonly text: string;
  readonly isIpv6: boolean;
  /** Four words each. An IPv4 prefix uses only the last one. */
  readonly network: Int32Array;
  readonly mask: Int32Array;
}

interface Listed extends Prefix {
  /** Tenant that the prefix applies to; undefined: all tenants. */
  readonly tenant: string | undefined;
}

/**
 * Parses "10.0.0.0/8" or "fd00::/8". Returns null if it is invalid. Bits after the prefix length must be zero, so that
 * each prefix has one text.
 */
export function parsePrefix(text: string): Prefix | null {
  const match = /^([0-9a-fA-F.:]+)\/(0|[1-9][0-9]{0,2})$/.exec(text);
  const network = match === null ? null : addressWords(match[1]!);
  if (network === null) return null;
  const isIpv6 = parseIpv4(match![1]!) === null; // network is not null, so it matched
  const bits = Number(match![2]);
  if (bits > (isIpv6 ? 128 : 32)) return null;
  const mask = Int32Array.from({ length: 4 }, (_, word) => wordMask(isIpv6 ? bits - word * 32 : bits));
  const isTight = mask.every((word, at) => (!isIpv6 && at < 3) || (network[at]! & ~word) === 0);
  return isTight ? { text, isIpv6, network, mask } : null;
}

/** The prefix of all addresses of a family. */
export const everybody = (isIpv6: boolean): string => (isIpv6 ? "::/0" : "0.0.0.0/0");

const wordMask = (bits: number): number => (bits <= 0 ? 0 : bits >= 32 ? -1 : -1 << (32 - bits));

/** True if the address is in the prefix. An address never matches a prefix of the other family. */
export function isInPrefix(prefix: Prefix, addresses: Addresses, address: number): boolean {
  const { network, mask } = prefix;
  if (isIpv6Number(address) !== prefix.isIpv6) return false;
  if (!prefix.isIpv6) return (address & mask[3]!) === network[3];
  const { words } = addresses;
  const at = addresses.wordsAt(address);
  return (
    (words[at]! & mask[0]!) === network[0] &&
    (words[at + 1]! & mask[1]!) === network[1] &&
    (words[at + 2]! & mask[2]!) === network[2] &&
    (words[at + 3]! & mask[3]!) === network[3]
  );
}

/** True if every address of `inner` is in `outer`. Both must have the same family. */
export const includesPrefix = (outer: Prefix, inner: Prefix): boolean =>
  outer.mask.every((mask, at) => (mask & (~inner.mask[at]! | (outer.network[at]! ^ inner.network[at]!))) === 0);

export class PrefixList {
  readonly #addresses: Addresses;
  #prefixes: readonly Listed[] = [];
  readonly #acls = new Map<string, Acl>();

  constructor(addresses: Addresses) {
    this.#addresses = addresses;
  }

  add(text: string, tenant?: string): void {
    this.#acls.clear();
    const prefix = parsePrefix(text);
    if (prefix !== null) this.#prefixes = [...this.#prefixes, { ...prefix, tenant }];
  }

  remove(text: string, tenant?: string): void {
    this.#acls.clear();
    this.#prefixes = this.#prefixes.filter((prefix) => prefix.text !== text || prefix.tenant !== tenant);
  }

  /** Returns an ACL that allows exactly those addresses of the family that are not in the tenant's prefixes. */
  aclOfOthers(tenant: string, isIpv6: boolean): Acl {
    return this.#acls.getOrInsertComputed(`${isIpv6} ${tenant}`, () => this.#compile(tenant, isIpv6));
  }

  /** Returns the prefixes of a family that the list contains for the tenant. */
  prefixesOf(tenant: string, isIpv6: boolean): readonly string[] {
    return this.#prefixes.flatMap((each) =>
      each.isIpv6 === isIpv6 && (each.tenant ?? tenant) === tenant ? each.text : [],
    );
  }

  #compile(tenant: string, isIpv6: boolean): Acl {
    const denied = this.prefixesOf(tenant, isIpv6).map((prefix) => ({ prefix, allows: false }));
    return denied.some(({ prefix }) => prefix.endsWith("/0"))
      ? []
      : [{ prefix: everybody(isIpv6), allows: true }, ...denied];
  }

  contains(address: number, tenant: string): boolean {
    for (let i = 0; i < this.#prefixes.length; i++) {
      const prefix = this.#prefixes[i]!; // i < length
      if (prefix.tenant !== undefined && prefix.tenant !== tenant) continue;
      if (isInPrefix(prefix, this.#addresses, address)) return true;
    }
    return false;
  }
}
