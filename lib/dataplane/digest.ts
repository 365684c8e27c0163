/**
 * Digest of a projection, by which its two ends check that they hold the same items. Each item has a 64-bit hash, and
 * the digest is the XOR of all hashes. It is therefore independent of the order, and a changed item costs one hash and
 * one XOR. The hash has no key: it detects drift and defects, but no attacker.
 *
 * The hash covers a canonical text, and for port ranges, which are many, their numbers. The text has the key, and then
 * the item's fields in the order of their names. An absent field means its default, so a sender that does not know a
 * field yet gets the same digest. Sets (pool members) are sorted first.
 */
import { hex } from "../core/hex.js";
import type { HostItem, HostRangeItem } from "./host-items.js";
import type { MuxItem, MuxSnatItem } from "./mux-items.js";

/** 64 bits as two unsigned 32-bit halves. */
export interface Digest {
  readonly high: number;
  readonly low: number;
}

export const EMPTY_DIGEST: Digest = { high: 0, low: 0 };

/** XOR: adds an item to a digest, or removes it. */
export const xorDigests = (a: Digest, b: Digest): Digest => ({
  high: (a.high ^ b.high) >>> 0,
  low: (a.low ^ b.low) >>> 0,
});

/** 16 hex digits. */
export const formatDigest = (digest: Digest): string =>
  digest.high.toString(16).padStart(8, "0") + digest.low.toString(16).padStart(8, "0");

export const parseDigest = (text: string): Digest => ({
  high: parseInt(text.slice(0, 8), 16),
  low: parseInt(text.slice(8), 16),
});

/** Matches texts whose JSON is the text itself in quotes: names, addresses, prefixes. */
const PLAIN = /^[ !#-[\]-~]*$/;

function canonicalValue(value: unknown, leftOut: ReadonlySet<string>): string {
  switch (typeof value) {
    case "number":
      return Number.isFinite(value) ? `${value}` : "null";
    case "string":
      return PLAIN.test(value) ? `"${value}"` : JSON.stringify(value);
    case "boolean":
      return value ? "true" : "false";
    default:
      break;
  }
  if (value instanceof Uint8Array) return `x${hex(value)}`;
  if (Array.isArray(value)) {
    const texts = (value as unknown[]).map((one) => canonicalValue(one, leftOut));
    return `[${texts.sort().join(",")}]`;
  }
  if (typeof value === "object" && value !== null) return `{${canonicalFields(value, leftOut)}}`;
  return JSON.stringify(value);
}

/**
 * Fields that the digest leaves out. Most of them are set even if no operator uses a new feature, and a receiver of an
 * older build drops them. Its digest would never match, and it would request snapshots endlessly.
 */
const NOT_COVERED: ReadonlySet<string> = new Set([
  "affinitySeconds",
  "allPorts",
  "answers",
  "byHash",
  "dispatch",
  "endPort",
  "maxConnections",
  "order",
  "placement",
  "served",
  "silent",
  "subnets",
  "tenantTag",
  "verdict",
]);
const NO_FIELDS: ReadonlySet<string> = new Set();

function canonicalFields(item: object, leftOut: ReadonlySet<string>): string {
  let text = "";
  for (const name of sortedNames(item)) {
    const value = (item as Record<string, unknown>)[name];
    if (value === undefined || leftOut.has(name)) continue;
    text += text === "" ? `${name}:` : `,${name}:`;
    text += canonicalValue(value, leftOut);
  }
  return text;
}

/** Names of an object's fields, in their own order and sorted. */
interface Shape {
  readonly names: readonly string[];
  readonly sorted: readonly string[];
}

/**
 * Known shapes by number of fields. Millions of items are created in a few places of the code, so there are few shapes.
 */
const shapes = new Map<number, Shape[]>();
/**
 * Maximum number of shapes with the same number of fields, more than the code creates. Fields of any other shape are
 * sorted each time.
 */
const SHAPES_MAX = 64;

function sortedNames(item: object): readonly string[] {
  const names = Object.keys(item);
  const known = shapes.getOrInsert(names.length, []);
  for (const shape of known) if (shape.names.every((name, at) => name === names[at])) return shape.sorted;
  const sorted = [...names].sort();
  if (known.length < SHAPES_MAX) known.push({ names, sorted });
  return sorted;
}

/** Seeds of the hash's two 32-bit halves. `mixed` combines the halves at the end, like MurmurHash3's finaliser. */
const LANE_HIGH = 0x9e3779b9;
const LANE_LOW = 0x85ebca6b;

function mixed(high: number, low: number): Digest {
  high = Math.imul(high ^ (high >>> 16), 0x85ebca6b) ^ Math.imul(low ^ (low >>> 13), 0xc2b2ae35);
  low = Math.imul(low ^ (low >>> 16), 0x85ebca6b) ^ Math.imul(high ^ (high >>> 13), 0xc2b2ae35);
  return { high: (high ^ (high >>> 16)) >>> 0, low: (low ^ (low >>> 16)) >>> 0 };
}

function digestOfText(text: string): Digest {
  let high = LANE_HIGH;
  let low = LANE_LOW;
  for (let i = 0; i < text.length; i++) {
    const unit = text.charCodeAt(i);
    high = Math.imul(high ^ unit, 0x01000193);
    low = Math.imul(low ^ unit, 0x5bd1e995);
    low ^= low >>> 15;
  }
  return mixed(high, low);
}
/**
 * Returns the hash of a port range from its numbers, or null for other items. There are hundreds of thousands of
 * ranges, and writing the text would cost ten times as much as granting the range. The key of a range contains nothing
 * that its fields lack.
 */
export function digestOfRange(item: MuxItem | HostItem): Digest | null {
  if (item.kind !== "snat" && item.kind !== "range") return null;
  // Host items also have the VIP's address, which can change while its id stays the same.
  const address = item.kind === "range" ? digestOfText(item.vip) : EMPTY_DIGEST;
  let high = LANE_HIGH ^ address.high;
  let low = LANE_LOW ^ address.low;
  for (const number of [item.kind === "snat" ? 1 : 2, item.vipId, item.protocol, item.range, item.dipId]) {
    high = Math.imul(high ^ number, 0x01000193);
    high ^= high >>> 15;
    low = Math.imul(low ^ number, 0x5bd1e995);
    low ^= low >>> 13;
  }
  return mixed(high, low);
}

/** Returns the item's part of the digest of its view. */
export const digestOf = (key: string, item: MuxItem | HostItem): Digest =>
  digestOfRange(item) ?? digestOfText(`${key}=${canonicalFields(item, NOT_COVERED)}`);

/** True if both items are equal. */
export function sameItem(a: MuxItem | HostItem, b: MuxItem | HostItem): boolean {
  if (a === b) return true;
  if (a.kind === "snat" && b.kind === "snat") return samePorts(a, b);
  if (a.kind === "range" && b.kind === "range") return samePorts(a, b) && a.vip === b.vip;
  return a.kind === b.kind && canonicalFields(a, NO_FIELDS) === canonicalFields(b, NO_FIELDS);
}

/** Returns a nonzero 32-bit hash of a tenant's name. Two tenants collide with a probability of 2^-32. */
export const tenantTag = (tenant: string): number => digestOfText(tenant).low || 1;

const samePorts = (a: MuxSnatItem | HostRangeItem, b: MuxSnatItem | HostRangeItem): boolean =>
  a.vipId === b.vipId && a.protocol === b.protocol && a.range === b.range && a.dipId === b.dipId;
