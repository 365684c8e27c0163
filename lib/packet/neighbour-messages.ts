/**
 * Address resolution on a local network: ARP (RFC 826) for IPv4, and neighbour discovery (RFC 4861) for IPv6. All
 * messages are whole Ethernet frames.
 *
 *     asker  --"who has 203.0.113.10?" (broadcast or multicast)-->  all
 *     asker  <--"203.0.113.10 is at 02:..."--------------------------  owner
 *     owner  --"203.0.113.10 is at 02:..." (unsolicited)----------->  all, which then update their neighbour caches
 */
import { formatIpv4 } from "../core/address.js";
import type { IpAddress, Ipv4 } from "../core/brands.js";
import { addressWords, formatWords, isIpv4Words } from "./address-words.js";
import { buildIpv6Packet } from "./build.js";
import { PROTOCOL_ICMPV6 } from "./ipv4.js";

export const ETHERTYPE_ARP = 0x0806;
export const ETHERTYPE_IPV6 = 0x86dd;
export const NEIGHBOUR_SOLICITATION = 135;
export const NEIGHBOUR_ADVERTISEMENT = 136;

const MAC_BYTES = 6;
const ETHERNET_BYTES = 14;
const ARP_BYTES = 42;
const ARP_REQUEST = 1;
const ARP_REPLY = 2;

/** Offsets in an Ethernet frame: IPv6's "next header" field, and the ICMPv6 type without extension headers. */
export const NEXT_HEADER_AT = ETHERNET_BYTES + 6;
export const ICMPV6_TYPE_AT = ETHERNET_BYTES + 40;
const HOP_LIMIT_AT = ETHERNET_BYTES + 7;
const TARGET_AT = ICMPV6_TYPE_AT + 8;
const DISCOVERY_BYTES = TARGET_AT + 16;
/** Hop limit that neighbour discovery requires: the highest, which shows that no router has forwarded the packet. */
const HOP_LIMIT = 255;

const TARGET_LINK_ADDRESS = 2;
const SOLICITED = 0x40;
const OVERRIDE = 0x20;

const BROADCAST = Uint8Array.of(0xff, 0xff, 0xff, 0xff, 0xff, 0xff);
/** All nodes of the local network, ff02::1, and its Ethernet address. */
const ALL_NODES = Int32Array.of(0xff02_0000 | 0, 0, 0, 1);
const ALL_NODES_MAC = Uint8Array.of(0x33, 0x33, 0, 0, 0, 1);

/** An ARP request or neighbour solicitation for `target`. */
export interface NeighbourQuestion {
  readonly target: IpAddress;
  readonly askerMac: Uint8Array;
  /** Sender's address. Null: the sender has none yet, and probes whether `target` is free. */
  readonly asker: IpAddress | null;
}

/** Parses an ARP request or a neighbour solicitation. Returns null for any other frame. */
export function readNeighbourQuestion(frame: Uint8Array): NeighbourQuestion | null {
  if (frame.length < ARP_BYTES) return null;
  const view = new DataView(frame.buffer, frame.byteOffset, frame.length);
  const type = view.getUint16(12);
  if (type === ETHERTYPE_ARP) return readArpRequest(frame, view);
  return type === ETHERTYPE_IPV6 ? readSolicitation(frame, view) : null;
}

/** True if the frame's ARP header has this operation code, and is for Ethernet and IPv4 addresses. */
const isArp = (view: DataView, operation: number): boolean =>
  view.getUint32(14) === 0x0001_0800 && view.getUint32(18) === (0x0604_0000 | operation);

const isDiscovery = (frame: Uint8Array, type: number): boolean =>
  frame.length >= DISCOVERY_BYTES &&
  frame[NEXT_HEADER_AT] === PROTOCOL_ICMPV6 &&
  frame[HOP_LIMIT_AT] === HOP_LIMIT &&
  frame[ICMPV6_TYPE_AT] === type;

const ipv6At = (view: DataView, at: number): IpAddress =>
  formatWords(view.getInt32(at), view.getInt32(at + 4), view.getInt32(at + 8), view.getInt32(at + 12));

function readArpRequest(frame: Uint8Array, view: DataView): NeighbourQuestion | null {
  if (!isArp(view, ARP_REQUEST)) return null;
  const [asker, target] = [view.getUint32(28), view.getUint32(38)];
  if (asker === target) return null; // an announcement
  return {
    target: formatIpv4(target as Ipv4),
    askerMac: frame.slice(22, 22 + MAC_BYTES),
    asker: asker === 0 ? null : formatIpv4(asker as Ipv4),
  };
}

function readSolicitation(frame: Uint8Array, view: DataView): NeighbourQuestion | null {
  if (!isDiscovery(frame, NEIGHBOUR_SOLICITATION)) return null;
  const asker = ipv6At(view, ETHERNET_BYTES + 8);
  return {
    target: ipv6At(view, TARGET_AT),
    askerMac: frame.slice(MAC_BYTES, 2 * MAC_BYTES),
    asker: asker === "::" ? null : asker,
  };
}

/** Returns the ARP reply or neighbour advertisement that says that `target` is at `mac`. */
export function neighbourAnswer({ target, askerMac, asker }: NeighbourQuestion, mac: Uint8Array): Uint8Array {
  const words = addressWords(target)!; // an IpAddress always parses, as below
  if (isIpv4Words(words[0]!, words[1]!, words[2]!)) {
    const askerWord = asker === null ? 0 : addressWords(asker)![3]!;
    return arp({ operation: ARP_REPLY, to: askerMac, mac, address: words[3]!, targetMac: askerMac, target: askerWord });
  }
  return asker === null
    ? advertisement({ target: words, mac, to: ALL_NODES, toMac: ALL_NODES_MAC, flags: OVERRIDE })
    : advertisement({ target: words, mac, to: addressWords(asker)!, toMac: askerMac, flags: SOLICITED | OVERRIDE });
}

/** Returns a gratuitous ARP or unsolicited advertisement: `address` is at `mac` (RFC 5227 §3, RFC 4861 §7.2.6). */
export function neighbourAnnouncement(address: IpAddress, mac: Uint8Array): Uint8Array {
  const words = addressWords(address)!; // an IpAddress always parses
  if (!isIpv4Words(words[0]!, words[1]!, words[2]!))
    return advertisement({ target: words, mac, to: ALL_NODES, toMac: ALL_NODES_MAC, flags: OVERRIDE });
  const word = words[3]!;
  return arp({
    operation: ARP_REQUEST,
    to: BROADCAST,
    mac,
    address: word,
    targetMac: new Uint8Array(MAC_BYTES),
    target: word,
  });
}

/**
 * Returns a frame for duplicate address detection (RFC 5227 §2.1.1, RFC 4862 §5.4.2). Its source address is
 * unspecified, so it changes no neighbour cache.
 */
export function neighbourProbe(address: IpAddress, mac: Uint8Array): Uint8Array {
  const words = addressWords(address)!; // an IpAddress always parses, as below
  if (isIpv4Words(words[0]!, words[1]!, words[2]!)) {
    const targetMac = new Uint8Array(MAC_BYTES);
    return arp({ operation: ARP_REQUEST, to: BROADCAST, mac, address: 0, targetMac, target: words[3]! });
  }
  const group = addressWords(solicitedNodeGroup(address))!;
  const toMac = Uint8Array.of(0x33, 0x33, 0xff, words[3]! >>> 16, words[3]! >>> 8, words[3]!);
  const body = discoveryBody(NEIGHBOUR_SOLICITATION, words, 0);
  return discoveryFrame(body, { from: new Int32Array(4), mac, to: group, toMac });
}

/** An ARP reply or neighbour advertisement: its sender claims `address`. */
export interface NeighbourClaim {
  readonly address: IpAddress;
  /** As text, "02:00:00:00:00:01". */
  readonly mac: string;
  /** True for a solicited reply that was sent to the Ethernet broadcast address. */
  readonly isBroadcastAnswer: boolean;
}

/** Returns the claim in an ARP reply or a neighbour advertisement, or null for any other frame. */
export function readNeighbourClaim(frame: Uint8Array): NeighbourClaim | null {
  if (frame.length < ARP_BYTES) return null;
  const view = new DataView(frame.buffer, frame.byteOffset, frame.length);
  const type = view.getUint16(12);
  const macAt = (at: number): string =>
    Array.from(frame.subarray(at, at + MAC_BYTES), (byte) => byte.toString(16).padStart(2, "0")).join(":");
  const isBroadcast = BROADCAST.every((byte, at) => frame[at] === byte);
  if (type === ETHERTYPE_ARP && isArp(view, ARP_REPLY)) {
    const [sender, target] = [view.getUint32(28), view.getUint32(38)];
    return { address: formatIpv4(sender as Ipv4), mac: macAt(22), isBroadcastAnswer: isBroadcast && sender !== target };
  }
  if (type !== ETHERTYPE_IPV6 || !isDiscovery(frame, NEIGHBOUR_ADVERTISEMENT)) return null;
  const isAnswer = (view.getUint8(ICMPV6_TYPE_AT + 4) & SOLICITED) !== 0;
  return { address: ipv6At(view, TARGET_AT), mac: macAt(MAC_BYTES), isBroadcastAnswer: isBroadcast && isAnswer };
}

/** Returns the solicited-node multicast group of an IPv6 address (RFC 4291 §2.7.1). */
export function solicitedNodeGroup(address: IpAddress): IpAddress {
  const last = addressWords(address)![3]!; // an IpAddress always parses
  return formatWords(0xff02_0000 | 0, 0, 1, 0xff00_0000 | (last & 0xff_ffff));
}

interface ArpFields {
  readonly operation: number;
  readonly to: Uint8Array;
  readonly mac: Uint8Array;
  /** IPv4 addresses as 32-bit numbers. */
  readonly address: number;
  readonly targetMac: Uint8Array;
  readonly target: number;
}

function arp({ operation, to, mac, address, targetMac, target }: ArpFields): Uint8Array {
  const frame = new Uint8Array(ARP_BYTES);
  const view = new DataView(frame.buffer);
  frame.set(to, 0);
  frame.set(mac, MAC_BYTES);
  view.setUint16(12, ETHERTYPE_ARP);
  view.setUint32(14, 0x0001_0800);
  view.setUint32(18, 0x0604_0000 | operation);
  frame.set(mac, 22);
  view.setUint32(28, address);
  frame.set(targetMac, 32);
  view.setUint32(38, target);
  return frame;
}

interface AdvertisementFields {
  readonly target: Int32Array;
  readonly mac: Uint8Array;
  readonly to: Int32Array;
  readonly toMac: Uint8Array;
  readonly flags: number;
}

function advertisement({ target, mac, to, toMac, flags }: AdvertisementFields): Uint8Array {
  const body = discoveryBody(NEIGHBOUR_ADVERTISEMENT, target, 2 + MAC_BYTES);
  body[4] = flags;
  body[24] = TARGET_LINK_ADDRESS;
  body[25] = 1; // length in units of 8 bytes
  body.set(mac, 26);
  return discoveryFrame(body, { from: target, mac, to, toMac });
}

function discoveryBody(type: number, target: Int32Array, optionBytes: number): Uint8Array {
  const body = new Uint8Array(24 + optionBytes);
  const view = new DataView(body.buffer);
  body[0] = type;
  target.forEach((word, index) => view.setInt32(8 + index * 4, word));
  return body;
}

function discoveryFrame(
  body: Uint8Array,
  { from, mac, to, toMac }: Pick<AdvertisementFields, "mac" | "to" | "toMac"> & { readonly from: Int32Array },
): Uint8Array {
  const packet = buildIpv6Packet({
    source: from,
    destination: to,
    protocol: PROTOCOL_ICMPV6,
    body,
    hopLimit: HOP_LIMIT,
  });
  const frame = new Uint8Array(ETHERNET_BYTES + packet.length);
  frame.set(toMac, 0);
  frame.set(mac, MAC_BYTES);
  new DataView(frame.buffer).setUint16(12, ETHERTYPE_IPV6);
  frame.set(packet, ETHERNET_BYTES);
  return frame;
}
