/**
 * Network address translation of one packet in place: it rewrites an address and a port, and updates both checksums by
 * RFC 1624. The caller has parsed the packet, so every offset is inside it.
 *
 * The transport checksum also covers the addresses (pseudo header), so it includes both changes. A UDP checksum of 0
 * means "none" and stays 0; one that is computed as 0 is written as 0xffff (RFC 768).
 */
import { updateDoubleWord, updateWord } from "./checksum.js";
import { ICMP_CHECKSUM, ICMP_ID } from "./icmp.js";
import { IPV4_CHECKSUM, IPV4_DESTINATION, IPV4_SOURCE, PROTOCOL_ICMPV6, PROTOCOL_UDP } from "./ipv4.js";
import { IPV6_DESTINATION, IPV6_SOURCE } from "./ipv6.js";
import { TCP_CHECKSUM } from "./tcp.js";
import { UDP_CHECKSUM } from "./udp.js";

const SOURCE_PORT = 0; // same offset in TCP and UDP
const DESTINATION_PORT = 2;

const checksumOffset = (protocol: number): number => (protocol === PROTOCOL_UDP ? UDP_CHECKSUM : TCP_CHECKSUM);

function rewrite(
  view: DataView,
  offset: number,
  addressAt: number,
  transportOffset: number,
  portAt: number,
  protocol: number,
  address: number,
  port: number,
): void {
  const isUdp = protocol === PROTOCOL_UDP;
  const checksumAt = transportOffset + checksumOffset(protocol);
  const addressBefore = view.getUint32(addressAt);
  const portBefore = view.getUint16(portAt);
  view.setUint32(addressAt, address);
  view.setUint16(portAt, port);
  const ipSum = view.getUint16(offset + IPV4_CHECKSUM);
  view.setUint16(offset + IPV4_CHECKSUM, updateDoubleWord(ipSum, addressBefore, address));
  const sum = view.getUint16(checksumAt);
  if (isUdp && sum === 0) return;
  const updated = updateWord(updateDoubleWord(sum, addressBefore, address), portBefore, port);
  view.setUint16(checksumAt, isUdp && updated === 0 ? 0xffff : updated);
}

/**
 * Replaces source address and port. `offset` is that of the IP header, `transportOffset` that of the TCP or UDP header.
 */
export function translateSource(
  view: DataView,
  offset: number,
  transportOffset: number,
  protocol: number,
  address: number,
  port: number,
): void {
  const portAt = transportOffset + SOURCE_PORT;
  rewrite(view, offset, offset + IPV4_SOURCE, transportOffset, portAt, protocol, address, port);
}

export function translateDestination(
  view: DataView,
  offset: number,
  transportOffset: number,
  protocol: number,
  address: number,
  port: number,
): void {
  const portAt = transportOffset + DESTINATION_PORT;
  rewrite(view, offset, offset + IPV4_DESTINATION, transportOffset, portAt, protocol, address, port);
}

/**
 * Like `rewrite`, for IPv6. There is no header checksum; the transport checksum covers eight changed words. A UDP
 * checksum is never 0.
 */
function rewriteIpv6(
  view: DataView,
  addressAt: number,
  transportOffset: number,
  portAt: number,
  protocol: number,
  words: Int32Array,
  wordsAt: number,
  port: number,
): void {
  const checksumAt = transportOffset + checksumOffset(protocol);
  let sum = updateWord(view.getUint16(checksumAt), view.getUint16(portAt), port);
  for (let word = 0; word < 4; word++) {
    const at = addressAt + word * 4;
    const after = words[wordsAt + word]!; // the caller's table has four words there
    sum = updateDoubleWord(sum, view.getInt32(at), after);
    view.setInt32(at, after);
  }
  view.setUint16(portAt, port);
  view.setUint16(checksumAt, protocol === PROTOCOL_UDP && sum === 0 ? 0xffff : sum);
}

/** Like `translateSource`, for IPv6. The new address is the four words at `wordsAt`. */
export function translateSourceIpv6(
  view: DataView,
  offset: number,
  transportOffset: number,
  protocol: number,
  words: Int32Array,
  wordsAt: number,
  port: number,
): void {
  const portAt = transportOffset + SOURCE_PORT;
  rewriteIpv6(view, offset + IPV6_SOURCE, transportOffset, portAt, protocol, words, wordsAt, port);
}

export function translateDestinationIpv6(
  view: DataView,
  offset: number,
  transportOffset: number,
  protocol: number,
  words: Int32Array,
  wordsAt: number,
  port: number,
): void {
  const portAt = transportOffset + DESTINATION_PORT;
  rewriteIpv6(view, offset + IPV6_DESTINATION, transportOffset, portAt, protocol, words, wordsAt, port);
}

// Protocols without ports whose checksum covers the addresses, and the offset of that checksum in their header.
const PROTOCOL_DCCP = 33; // RFC 4340 §9.1
const PROTOCOL_UDP_LITE = 136; // RFC 3828 §3.1
const CHECKSUM_AT_6 = 6;

/** Offset of the transport checksum that covers the addresses; -1: there is none. */
function coveringChecksumAt(protocol: number, transportOffset: number): number {
  if (protocol === PROTOCOL_ICMPV6) return transportOffset + ICMP_CHECKSUM;
  return protocol === PROTOCOL_DCCP || protocol === PROTOCOL_UDP_LITE ? transportOffset + CHECKSUM_AT_6 : -1;
}

/**
 * Replaces an address of a packet whose protocol is neither TCP nor UDP. `addressAt`: `IPV4_SOURCE` or
 * `IPV4_DESTINATION`.
 */
export function translateAddress(
  view: DataView,
  offset: number,
  addressAt: number,
  transportOffset: number,
  protocol: number,
  address: number,
): void {
  const before = view.getInt32(offset + addressAt);
  rewriteAddress(view, offset, offset + addressAt, address);
  const sumAt = coveringChecksumAt(protocol, transportOffset);
  if (sumAt >= 0) view.setUint16(sumAt, updateDoubleWord(view.getUint16(sumAt), before, address) || 0xffff);
}

/** Like `translateAddress`, for IPv6. The new address is the four words at `wordsAt`. */
export function translateAddressIpv6(
  view: DataView,
  offset: number,
  addressAt: number,
  transportOffset: number,
  protocol: number,
  words: Int32Array,
  wordsAt: number,
): void {
  const sumAt = coveringChecksumAt(protocol, transportOffset);
  if (sumAt >= 0) {
    let sum = view.getUint16(sumAt);
    for (let word = 0; word < 4; word++)
      // callers pass four words there
      sum = updateDoubleWord(sum, view.getInt32(offset + addressAt + word * 4), words[wordsAt + word]!);
    view.setUint16(sumAt, sum || 0xffff);
  }
  copyWords(view, offset + addressAt, words, wordsAt);
}

/** Replaces the identifier of an ICMP echo, and updates its checksum. */
export function rewriteEchoId(view: DataView, transportOffset: number, id: number): void {
  const sum = view.getUint16(transportOffset + ICMP_CHECKSUM);
  view.setUint16(transportOffset + ICMP_CHECKSUM, updateWord(sum, view.getUint16(transportOffset + ICMP_ID), id));
  view.setUint16(transportOffset + ICMP_ID, id);
}

/** Rewrites the IPv4 source of a later fragment, which has no transport header, and updates the header checksum. */
export const rewriteSource = (view: DataView, offset: number, address: number): void =>
  rewriteAddress(view, offset, offset + IPV4_SOURCE, address);

export const rewriteDestination = (view: DataView, offset: number, address: number): void =>
  rewriteAddress(view, offset, offset + IPV4_DESTINATION, address);

function rewriteAddress(view: DataView, offset: number, addressAt: number, address: number): void {
  const sum = view.getUint16(offset + IPV4_CHECKSUM);
  view.setUint16(offset + IPV4_CHECKSUM, updateDoubleWord(sum, view.getUint32(addressAt), address));
  view.setUint32(addressAt, address);
}

/** Like `rewriteSource`, for IPv6, which has no header checksum. The new address is the four words at `wordsAt`. */
export const rewriteSourceIpv6 = (view: DataView, offset: number, words: Int32Array, wordsAt: number): void =>
  copyWords(view, offset + IPV6_SOURCE, words, wordsAt);

export const rewriteDestinationIpv6 = (view: DataView, offset: number, words: Int32Array, wordsAt: number): void =>
  copyWords(view, offset + IPV6_DESTINATION, words, wordsAt);

function copyWords(view: DataView, at: number, words: Int32Array, wordsAt: number): void {
  // callers pass four words there
  for (let word = 0; word < 4; word++) view.setInt32(at + word * 4, words[wordsAt + word]!);
}
