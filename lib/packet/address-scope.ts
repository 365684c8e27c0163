/**
 * Addresses that are not routable unicast addresses (RFC 6890). They are not translated, and no reply can be sent to
 * them. Addresses are four words, see `header.ts`.
 *
 *     IPv4   0.0.0.0/8, loopback 127/8, link-local 169.254/16, multicast 224/4, reserved and broadcast 240/4
 *     IPv6   unspecified, loopback and IPv4-compatible ::/96, link-local fe80::/10, multicast ff00::/8
 */
import { isIpv4Words } from "./address-words.js";
import type { PacketHeader } from "./header.js";

const LOOPBACK = 127;
const LINK_LOCAL = 0xa9fe;
const MULTICAST_FIRST = 224;
const RESERVED_FIRST = 240;
const IPV6_LINK_LOCAL = 0xfe80 >>> 6;
const IPV6_MULTICAST = 0xff;

function isUnroutable(family: number, a: number, b: number, c: number, d: number): boolean {
  if (family === 4) {
    const first = d >>> 24;
    return first === 0 || first === LOOPBACK || d >>> 16 === LINK_LOCAL || first >= MULTICAST_FIRST;
  }
  return a >>> 24 === IPV6_MULTICAST || a >>> 22 === IPV6_LINK_LOCAL || (a | b | c) === 0 || isIpv4Words(a, b, c);
}

export const hasUnroutableSource = (header: PacketHeader): boolean =>
  isUnroutable(header.family, header.source0, header.source1, header.source2, header.source3);

export const hasUnroutableDestination = (header: PacketHeader): boolean =>
  isUnroutable(header.family, header.destination0, header.destination1, header.destination2, header.destination3);

/** True for an address of 240/4 other than the broadcast address. Some sites use these as private addresses. */
export const isReservedIpv4 = (address: number): boolean => address >>> 24 >= RESERVED_FIRST && address !== -1;
