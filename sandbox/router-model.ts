/**
 * [pure] The network between MUXes, hosts and the outside, as one router. It does for Ananta what a switch with BGP
 * does (§3.3.1).
 *
 *     clients, servers (local ports)          hosts (static routes: locator -> wire)
 *                    \                          /
 *                     \______ router __________/        VIP routes: announced by MUXes, spread by ECMP
 *                                |
 *                          MUX 1 .. MUX n
 *
 * Steps for a packet of either family: check the header, decrement the TTL, and find the longest match, which is an
 * exact one because all routes are host routes. For a VIP, a hash of the five-tuple chooses among the MUXes that
 * announce it.
 *
 * (R1) A MUX that is silent for its hold time loses all its routes. This is how a dead MUX is detected (Ananta §3.3.4).
 * Time in which the router itself stalled does not count, because announcements of that time are still unread.
 * (R2) All packets of a five-tuple take the same MUX while the set of next hops is unchanged.
 * (R3) Only the first fragment of a packet has ports. Every fragment, also the first, is therefore hashed without
 * ports, as in real routers. Otherwise fragments would arrive at different MUXes.
 * (R4) Plain ECMP (hash mod n) moves most flows when n changes. The resilient mode moves only those of a MUX that has
 * left, and 1/n of all when one joins.
 */
import { parseIpv4 } from "../lib/core/address.js";
import type { IpAddress } from "../lib/core/brands.js";
import type { FrameAnnouncement } from "../lib/dataplane/fabric-frame.js";
import { formatWords } from "../lib/packet/address-words.js";

export type EcmpMode = "plain" | "resilient";

export interface RouterConfig {
  readonly ecmp: EcmpMode;
  /** Seed of the flow hash. Real routers have different ones. */
  readonly hashSeed: number;
  /** Longest time in ms that a silent MUX keeps its routes. An announcement may ask for less. */
  readonly holdTimeMs: number;
  /** Static host routes. */
  readonly routes: ReadonlyMap<IpAddress, RouterPort>;
}

/** Port by which a packet leaves the router. */
export type RouterPort =
  | { readonly kind: "host"; readonly name: string; readonly address: string }
  | { readonly kind: "mux"; readonly name: string; readonly address: string }
  | { readonly kind: "local"; readonly name: string };

export type RouterDropReason = "malformed" | "bad_header_checksum" | "ttl_expired" | "no_route" | "vip_withdrawn";

export interface NextHop {
  readonly mux: string;
  readonly address: string;
  /** Address of the MUX's datagrams, "host:port". */
  readonly wire: string;
  readonly vips: readonly IpAddress[];
  readonly heardMsAgo: number;
  readonly packets: number;
}

export type RouterEvent =
  | { readonly kind: "route-added"; readonly mux: string; readonly vip: IpAddress }
  | { readonly kind: "route-withdrawn"; readonly mux: string; readonly vip: IpAddress }
  | { readonly kind: "hold-expired"; readonly mux: string; readonly routes: number };

interface Peer {
  readonly mux: string;
  address: string;
  port: RouterPort & { readonly kind: "mux" };
  vips: ReadonlySet<IpAddress>;
  heardMs: number;
  /** Value of the router's `#ranMs` at the last announcement. */
  heardRanMs: number;
  holdTimeMs: number;
  sequence: number;
  packets: number;
}

/**
 * Number of buckets: larger than any MUX pool here and a multiple of small counts. With 8 next hops the shares differ
 * by under 1 %.
 */
const RESILIENT_BUCKETS = 840;
/**
 * Maximum time between two ticks that counts towards a MUX's hold time. A longer gap means that the router stalled, and
 * may have unread announcements.
 */
const TICK_COUNTS_MAX_MS = 100;
/** Silence in ms after which a lower sequence number means that the MUX restarted, not that packets were reordered. */
const OVERTAKEN_MS = 100;
/** Number of withdrawn VIPs that are remembered, which takes about 100 KB. */
export const WITHDRAWN_MAX = 4_096;
const NO_VIPS: ReadonlySet<IpAddress> = new Set();
const IPV4_HEADER_BYTES = 20;
const IPV6_HEADER_BYTES = 40;
const PROTOCOL_TCP = 6;
const PROTOCOL_UDP = 17;
const IPV6_FRAGMENT = 44;

/** Key of a destination look-up: a number for IPv4, text for IPv6. */
type RouteKey = number | string;

export class RouterModel {
  readonly drops = new Map<RouterDropReason, number>();
  /** Number of forwarded packets by kind of port. */
  readonly forwarded: Record<RouterPort["kind"], number> = { host: 0, mux: 0, local: 0 };
  readonly #config: RouterConfig;
  readonly #fixedRoutes: ReadonlyMap<RouteKey, RouterPort>;
  readonly #peers = new Map<string, Peer>();
  /** Next hops of each VIP, sorted by name and rebuilt when routes change. */
  readonly #nextHops = new Map<RouteKey, EcmpGroup>();
  /** VIPs that lost their last route, the oldest first. Their drops are "withdrawn" instead of "no route". */
  readonly #withdrawn = new Set<RouteKey>();
  #lastTickMs: number | null = null;
  /** Time in ms during which this router ran. Hold timers use it. */
  #ranMs = 0;

  constructor(config: RouterConfig) {
    this.#config = config;
    this.#fixedRoutes = new Map([...config.routes].map(([address, port]) => [keyOfAddress(address), port]));
  }

  /** Processes an announcement. `wire` is its sender, which receives the packets for the MUX. */
  announce(announcement: FrameAnnouncement, wire: string, nowMs: number): readonly RouterEvent[] {
    const { mux, address } = announcement;
    const known = this.#peers.get(mux);
    // Ignore a reordered announcement. After a silence, a lower sequence number means that the MUX has restarted and
    // counts from 1 again.
    if (known !== undefined && announcement.sequence < known.sequence && nowMs - known.heardMs < OVERTAKEN_MS)
      return [];
    const peer = known ?? {
      mux,
      address,
      port: { kind: "mux", name: mux, address: wire },
      vips: NO_VIPS,
      heardMs: 0,
      heardRanMs: 0,
      holdTimeMs: 0,
      sequence: 0,
      packets: 0,
    };
    const before = peer.vips;
    peer.address = address;
    if (peer.port.address !== wire) peer.port = { kind: "mux", name: mux, address: wire };
    peer.vips = new Set(announcement.vips);
    peer.heardMs = nowMs;
    peer.heardRanMs = this.#ranMs;
    peer.holdTimeMs = Math.min(announcement.holdTimeMs, this.#config.holdTimeMs);
    peer.sequence = announcement.sequence;
    if (peer.vips.size > 0) this.#peers.set(mux, peer);
    else this.#peers.delete(mux);
    const events: RouterEvent[] = [];
    for (const vip of before) if (!peer.vips.has(vip)) events.push({ kind: "route-withdrawn", mux, vip });
    for (const vip of peer.vips) if (!before.has(vip)) events.push({ kind: "route-added", mux, vip });
    for (const event of events) if (event.kind !== "hold-expired") this.#rebuild(event.vip);
    return events;
  }

  /** Expires silent MUXes (R1). Must be called several times per hold time. */
  tick(nowMs: number): readonly RouterEvent[] {
    this.#ranMs += Math.min(TICK_COUNTS_MAX_MS, this.#lastTickMs === null ? 0 : nowMs - this.#lastTickMs);
    this.#lastTickMs = nowMs;
    const events: RouterEvent[] = [];
    for (const peer of this.#peers.values()) {
      if (this.#ranMs - peer.heardRanMs < peer.holdTimeMs) continue;
      this.#peers.delete(peer.mux);
      events.push({ kind: "hold-expired", mux: peer.mux, routes: peer.vips.size });
      for (const vip of peer.vips) this.#rebuild(vip);
    }
    return events;
  }

  /**
   * Decides where a packet goes and decrements its TTL in place. Returns null when the packet is dropped and counted.
   * The caller keeps the packet.
   */
  forward(packet: Uint8Array): RouterPort | null {
    const fault = isIpv6(packet) ? ipv6Fault(packet) : ipv4Fault(packet);
    if (fault !== null) return this.#drop(fault);
    const destination = keyOfDestination(packet);
    const fixed = this.#fixedRoutes.get(destination);
    const group = fixed === undefined ? this.#nextHops.get(destination) : undefined;
    if (fixed === undefined && group === undefined)
      return this.#drop(this.#withdrawn.has(destination) ? "vip_withdrawn" : "no_route");
    if (isIpv6(packet)) packet[7]!--;
    else decrementTtl(packet);
    if (group === undefined) {
      this.forwarded[fixed!.kind]++; // one of the two is defined
      return fixed!;
    }
    const peer = group.pick(flowHash(packet, this.#config.hashSeed));
    peer.packets++;
    this.forwarded.mux++;
    return peer.port;
  }

  routes(nowMs: number): readonly NextHop[] {
    return [...this.#peers.values()]
      .map((peer) => ({
        mux: peer.mux,
        address: peer.address,
        wire: peer.port.address,
        vips: [...peer.vips].sort(),
        heardMsAgo: nowMs - peer.heardMs,
        packets: peer.packets,
      }))
      .sort((a, b) => (a.mux < b.mux ? -1 : 1));
  }

  #drop(reason: RouterDropReason): null {
    this.drops.set(reason, (this.drops.get(reason) ?? 0) + 1);
    return null;
  }

  #rebuild(vip: IpAddress): void {
    const key = keyOfAddress(vip);
    const members = [...this.#peers.values()]
      .filter((peer) => peer.vips.has(vip))
      .sort((a, b) => (a.mux < b.mux ? -1 : 1));
    this.#withdrawn.delete(key);
    if (members.length === 0) {
      this.#nextHops.delete(key);
      this.#withdrawn.add(key);
      const [oldest = key] = this.#withdrawn;
      if (this.#withdrawn.size > WITHDRAWN_MAX) this.#withdrawn.delete(oldest);
      return;
    }
    const before = this.#nextHops.get(key);
    this.#nextHops.set(
      key,
      this.#config.ecmp === "plain" ? new PlainGroup(members) : new ResilientGroup(members, before),
    );
  }
}

interface EcmpGroup {
  pick(hash: number): Peer;
}

class PlainGroup implements EcmpGroup {
  readonly #members: readonly Peer[];

  /** `members` must not be empty. */
  constructor(members: readonly Peer[]) {
    this.#members = members;
  }

  pick(hash: number): Peer {
    return this.#members[hash % this.#members.length]!; // in range by the modulus
  }
}

/** Fixed number of buckets that each name a member. A change of members moves as few buckets as possible (R4). */
class ResilientGroup implements EcmpGroup {
  readonly #buckets: Peer[];

  constructor(members: readonly Peer[], before: EcmpGroup | undefined) {
    const byName = new Map(members.map((peer) => [peer.mux, peer]));
    const old = before instanceof ResilientGroup ? before.#buckets : [];
    const counts = new Map(members.map((peer) => [peer.mux, 0]));
    const quota = Math.ceil(RESILIENT_BUCKETS / members.length);
    const buckets: (Peer | undefined)[] = [];
    for (let i = 0; i < RESILIENT_BUCKETS; i++) {
      const name = old[i]?.mux;
      const kept = name === undefined ? undefined : byName.get(name);
      const count = kept === undefined ? 0 : counts.get(kept.mux)!;
      // Buckets beyond a member's share go to a member with too few.
      if (kept === undefined || count >= quota) buckets.push(undefined);
      else {
        buckets.push(kept);
        counts.set(kept.mux, count + 1);
      }
    }
    for (let i = 0; i < RESILIENT_BUCKETS; i++) {
      if (buckets[i] !== undefined) continue;
      let least = members[0]!; // at least one member
      for (const member of members) if (counts.get(member.mux)! < counts.get(least.mux)!) least = member;
      buckets[i] = least;
      counts.set(least.mux, counts.get(least.mux)! + 1);
    }
    this.#buckets = buckets as Peer[];
  }

  pick(hash: number): Peer {
    return this.#buckets[hash % RESILIENT_BUCKETS]!; // every bucket was filled above
  }
}

/**
 * Flow hash of the router: Murmur3's finaliser over the words of the five-tuple, unrelated to the keyed hash of the
 * MUXes.
 */
function flowHash(packet: Uint8Array, seed: number): number {
  const isV6 = isIpv6(packet);
  const headerBytes = isV6 ? IPV6_HEADER_BYTES : (packet[0]! & 15) * 4;
  // An IPv6 fragment has next header 44. An IPv4 fragment has the more-fragments flag or an offset (R3).
  const protocol = isV6 ? protocolBehindFragment(packet) : packet[9]!;
  const isFragment = isV6 ? packet[6] === IPV6_FRAGMENT : (readUint16(packet, 6) & 0x3fff) !== 0;
  const hasPorts =
    !isFragment && (protocol === PROTOCOL_TCP || protocol === PROTOCOL_UDP) && packet.length >= headerBytes + 4;
  const [first, end] = isV6 ? [8, 40] : [12, 20];
  let hash = seed;
  for (let at = first; at < end; at += 4) hash = mix(hash ^ readUint32(packet, at));
  return mix(hash ^ (hasPorts ? readUint32(packet, headerBytes) : 0) ^ Math.imul(protocol, 0x9e3779b1));
}

/** Protocol of the payload, also for a fragment, so that all fragments of a packet take one path. */
const protocolBehindFragment = (packet: Uint8Array): number =>
  packet[6] === IPV6_FRAGMENT ? (packet[IPV6_HEADER_BYTES] ?? 0) : packet[6]!;

function mix(value: number): number {
  let h = value;
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  return (h ^ (h >>> 16)) >>> 0;
}

const isIpv6 = (packet: Uint8Array): boolean => (packet[0] ?? 0) >> 4 === 6;

function ipv4Fault(packet: Uint8Array): RouterDropReason | null {
  const { length } = packet;
  if (length < IPV4_HEADER_BYTES || packet[0]! >> 4 !== 4) return "malformed";
  const headerBytes = (packet[0]! & 15) * 4;
  if (headerBytes < IPV4_HEADER_BYTES || headerBytes > length || readUint16(packet, 2) !== length) return "malformed";
  if (headerSum(packet, headerBytes) !== 0xffff) return "bad_header_checksum";
  return packet[8]! <= 1 ? "ttl_expired" : null;
}

function ipv6Fault(packet: Uint8Array): RouterDropReason | null {
  if (packet.length < IPV6_HEADER_BYTES || readUint16(packet, 4) !== packet.length - IPV6_HEADER_BYTES)
    return "malformed";
  return packet[7]! <= 1 ? "ttl_expired" : null;
}

/** Returns the look-up key of a packet whose header has been checked. */
function keyOfDestination(packet: Uint8Array): RouteKey {
  if (!isIpv6(packet)) return readUint32(packet, 16);
  const word = (at: number): number => readUint32(packet, at) | 0;
  return formatWords(word(24), word(28), word(32), word(36));
}

const keyOfAddress = (address: IpAddress): RouteKey => parseIpv4(address) ?? address;

const readUint16 = (bytes: Uint8Array, at: number): number => (bytes[at]! << 8) | bytes[at + 1]!;
const readUint32 = (bytes: Uint8Array, at: number): number =>
  ((bytes[at]! << 24) | (bytes[at + 1]! << 16) | (bytes[at + 2]! << 8) | bytes[at + 3]!) >>> 0;

/** Folded ones-complement sum; 0xffff when the checksum holds (RFC 1071). */
function headerSum(packet: Uint8Array, headerBytes: number): number {
  let sum = 0;
  for (let at = 0; at < headerBytes; at += 2) sum += readUint16(packet, at);
  sum = (sum & 0xffff) + (sum >>> 16);
  return (sum & 0xffff) + (sum >>> 16);
}

/** Decrements the TTL and updates the checksum by RFC 1624. */
function decrementTtl(packet: Uint8Array): void {
  packet[8]!--;
  let sum = readUint16(packet, 10) + 0x0100;
  sum = (sum & 0xffff) + (sum >>> 16);
  packet[10] = sum >>> 8;
  packet[11] = sum & 255;
}
