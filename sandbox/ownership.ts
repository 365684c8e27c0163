/**
 * [pure] Checks of the project's invariant: a (VIP, protocol, range) has one owner and changes it only after a
 * release. They compare the answers to clients with the listings of replicas, range by range.
 */
import { rangeOfPort } from "../lib/core/ports.js";
import type { OwnedPorts, PortBlock } from "./control/manager-api.js";

/** Key of one range of 8 ports, such as "203.0.113.10/tcp/128". */
export const rangeKey = (block: PortBlock, range: number): string => `${block.vip}/${block.protocol}/${range}`;

/** Returns the single ranges of a block. */
export function rangesOf(block: PortBlock): readonly number[] {
  return Array.from({ length: block.count }, (_, offset) => block.range + offset);
}

/** Returns ranges that a listing gives to more than one owner. A quarantined range counts as owned. */
export function doublyOwned(blocks: readonly OwnedPorts[]): readonly string[] {
  const owners = new Map<string, string>();
  const doubled = new Set<string>();
  for (const block of blocks) {
    for (const key of keysOf([block])) {
      if (owners.has(key)) doubled.add(`${key}: ${owners.get(key) ?? ""} and ${block.dip}`);
      owners.set(key, block.dip);
    }
  }
  return [...doubled];
}

/**
 * Returns ranges of `before` whose owner changed without a release. A released range is quarantined under its owner's
 * name for 120 s (5 s if a Host Agent releases it at feature level 7), so within that time it must be listed, owned or
 * quarantined, for the same DIP.
 */
export function changedOwners(before: readonly OwnedPorts[], after: readonly OwnedPorts[]): readonly string[] {
  const now = index(after);
  const changed: string[] = [];
  for (const block of before) {
    if (block.state !== "owned") continue;
    for (const key of keysOf([block])) {
      const found = now.get(key);
      if (found?.dip !== block.dip) changed.push(`${key}: ${block.dip} before, ${found?.dip ?? "nobody"} after`);
    }
  }
  return changed;
}

/**
 * Returns the TCP ports in use that the listing does not assign to the DIP using them. `inUse` maps "VIP:port" to DIP.
 * Only ports in use are checked, because a Host Agent can release idle ones at any time.
 */
export function portsWithoutOwner(
  inUse: ReadonlyMap<string, string>,
  blocks: readonly OwnedPorts[],
): readonly string[] {
  const now = index(blocks);
  return [...inUse].flatMap(([endpoint, dip]) => {
    const [, vip = "", port = ""] = /^\[?(.*?)\]?:(\d+)$/.exec(endpoint) ?? [];
    const range = rangeOfPort(Number(port));
    const found = now.get(rangeKey({ vip, protocol: "tcp", range, count: 1 }, range));
    if (found?.state === "owned" && found.dip === dip) return [];
    return [`${endpoint}: used by ${dip}, ${ownerText(found)}`];
  });
}

const ownerText = (found: OwnedPorts | undefined): string =>
  found === undefined ? "nobody's" : `${found.state} by ${found.dip}`;

function index(blocks: readonly OwnedPorts[]): ReadonlyMap<string, OwnedPorts> {
  return new Map(blocks.flatMap((block) => rangesOf(block).map((range) => [rangeKey(block, range), block] as const)));
}

/** Record of the answers to the clients of one workload, in order. */
export class GrantLedger {
  /** Number of acknowledged allocations. */
  grants = 0;
  releases = 0;
  /** Grants of ranges that had another owner or were still in quarantine. */
  readonly conflicts: string[] = [];
  readonly #held = new Map<string, string>();
  readonly #rests = new Map<string, { readonly dip: string; readonly sinceMs: number }>();
  readonly #quarantineMs: number;

  constructor(quarantineMs: number) {
    this.#quarantineMs = quarantineMs;
  }

  granted(dip: string, blocks: readonly PortBlock[], nowMs: number): void {
    this.grants++;
    for (const key of keysOf(blocks)) {
      const holder = this.#held.get(key);
      const rest = this.#rests.get(key);
      if (holder !== undefined) this.conflicts.push(`${key}: granted to ${dip}, held by ${holder}`);
      if (rest !== undefined && rest.dip !== dip && nowMs - rest.sinceMs < this.#quarantineMs) {
        this.conflicts.push(
          `${key}: granted to ${dip} ${Math.round(nowMs - rest.sinceMs)} ms after ${rest.dip} released it`,
        );
      }
      this.#rests.delete(key);
      this.#held.set(key, dip);
    }
  }

  /** Records a release before it is sent: from then on the range may get another owner after its quarantine. */
  releasing(blocks: readonly PortBlock[]): void {
    for (const key of keysOf(blocks)) this.#held.delete(key);
  }

  /** Records an acknowledged release. `sentMs` is the request's send time, the earliest start of the quarantine. */
  released(dip: string, blocks: readonly PortBlock[], sentMs: number): void {
    this.releases++;
    for (const key of keysOf(blocks)) this.#rests.set(key, { dip, sinceMs: sentMs });
  }

  /** Returns grants that were acknowledged and never released, but do not belong to their DIP in the listing. */
  lost(listing: readonly OwnedPorts[]): readonly string[] {
    const now = index(listing);
    const lost: string[] = [];
    for (const [key, dip] of this.#held) {
      const found = now.get(key);
      if (found?.state !== "owned" || found.dip !== dip)
        lost.push(`${key}: granted to ${dip}, now ${ownerText(found)}`);
    }
    return lost;
  }
}

const keysOf = (blocks: readonly PortBlock[]): readonly string[] =>
  blocks.flatMap((block) => rangesOf(block).map((range) => rangeKey(block, range)));

/**
 * Returns the longest time without an event in [fromMs, toMs], including the time before the first one. `timesMs`
 * ascends.
 */
export function longestGapMs(timesMs: readonly number[], fromMs: number, toMs: number): number {
  let last = fromMs;
  let longest = 0;
  for (const time of timesMs) {
    if (time < fromMs) continue;
    if (time > toMs) break;
    longest = Math.max(longest, time - last);
    last = time;
  }
  return Math.max(longest, toMs - last);
}
