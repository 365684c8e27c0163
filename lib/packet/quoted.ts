/**
 * Parser of the packet that an ICMP error quotes, which identifies the flow that the error is about.
 *
 * Only the start of the packet is quoted. Its length fields are therefore not compared with the available bytes. Its
 * checksums are not verified, because routers decrement the TTL before they quote it.
 *
 * A quoted later fragment has no ports and gives the fault "fragment". A packet whose ports were cut off gives
 * "truncated". Ports are 0 for protocols other than TCP, UDP and ICMP.
 */
import { FAULT, NO_FAULT } from "./fault.js";
import type { PacketHeader } from "./header.js";
import { ICMP_HEADER_BYTES, ICMP_ID, parseIcmp } from "./icmp.js";
import {
  FRAGMENT_OFFSET_MASK,
  IPV4_HEADER_BYTES,
  IPV4_TOTAL_LENGTH,
  PROTOCOL_ICMP,
  PROTOCOL_ICMPV6,
  PROTOCOL_TCP,
  PROTOCOL_UDP,
  readIpv4Fields,
} from "./ipv4.js";
import { IPV6_HEADER_BYTES, IPV6_NEXT_HEADER, IPV6_PAYLOAD_LENGTH, walkExtensions, readIpv6Fields } from "./ipv6.js";
import { innerOffset, isToTunnel, tunnelledFamily } from "./tunnel.js";

const PORTS_BYTES = 4;

/**
 * Parses the packet quoted by the ICMP error in `header` (parsed, with its transport) into `quoted`. `totalBytes` of
 * the result is the number of readable bytes. Returns `NO_FAULT`, or a fault with `quoted` partly filled.
 */
export function parseQuoted(view: DataView, header: PacketHeader, quoted: PacketHeader): number {
  const offset = header.transportOffset + ICMP_HEADER_BYTES;
  return parseCutPacket(view, offset, header.offset + header.totalBytes, header.family, quoted);
}

/**
 * Like `parseQuoted`, for an error about a packet that we encapsulated: parses the outer header. Returns
 * "unsupported_protocol" when the quoted packet is not encapsulated.
 */
export function parseQuotedTunnel(view: DataView, header: PacketHeader, quoted: PacketHeader): number {
  const offset = header.transportOffset + ICMP_HEADER_BYTES;
  const fault = parseCutHeader(view, offset, header.offset + header.totalBytes, header.family, quoted);
  if (fault !== NO_FAULT) return fault;
  return isToTunnel(view, quoted) ? NO_FAULT : FAULT.unsupported_protocol;
}

/** Parses the packet behind the outer header that `parseQuotedTunnel` has parsed. */
export function parseInTunnel(view: DataView, quoted: PacketHeader, inner: PacketHeader): number {
  const family = tunnelledFamily(view, quoted);
  return parseCutPacket(view, innerOffset(quoted), quoted.offset + quoted.totalBytes, family, inner);
}

/** Length of the quoted packet when it was sent. */
export const quotedBytes = (view: DataView, { family, offset }: PacketHeader): number =>
  family === 4
    ? view.getUint16(offset + IPV4_TOTAL_LENGTH)
    : IPV6_HEADER_BYTES + view.getUint16(offset + IPV6_PAYLOAD_LENGTH);

/** True when the error in `header` quotes a packet whose source is the address that received the error. */
export const isAboutReceiver = (header: PacketHeader, quoted: PacketHeader): boolean =>
  quoted.source3 === header.destination3 &&
  quoted.source2 === header.destination2 &&
  quoted.source1 === header.destination1 &&
  quoted.source0 === header.destination0;

/** Swaps source and destination, which turns the five-tuple of a reply into that of the client's packets. */
export function reverseFlow(header: PacketHeader): void {
  const { source0, source1, source2, source3, sourcePort } = header;
  header.source0 = header.destination0;
  header.source1 = header.destination1;
  header.source2 = header.destination2;
  header.source3 = header.destination3;
  header.sourcePort = header.destinationPort;
  header.destination0 = source0;
  header.destination1 = source1;
  header.destination2 = source2;
  header.destination3 = source3;
  header.destinationPort = sourcePort;
}

function parseCutHeader(view: DataView, offset: number, end: number, family: number, quoted: PacketHeader): number {
  if (offset + IPV4_HEADER_BYTES > end) return FAULT.truncated;
  if (view.getUint8(offset) >>> 4 !== family) return FAULT.bad_ip_header;
  return family === 4 ? quotedIpv4(view, offset, end, quoted) : quotedIpv6(view, offset, end, quoted);
}

function parseCutPacket(view: DataView, offset: number, end: number, family: number, quoted: PacketHeader): number {
  const fault = parseCutHeader(view, offset, end, family, quoted);
  if (fault !== NO_FAULT) return fault;
  if ((quoted.fragment & FRAGMENT_OFFSET_MASK) !== 0) return FAULT.fragment;
  const at = quoted.transportOffset;
  if (quoted.protocol === PROTOCOL_TCP || quoted.protocol === PROTOCOL_UDP) {
    if (at + PORTS_BYTES > end) return FAULT.truncated;
    quoted.sourcePort = view.getUint16(at);
    quoted.destinationPort = view.getUint16(at + 2);
    return NO_FAULT;
  }
  if (quoted.protocol !== (family === 4 ? PROTOCOL_ICMP : PROTOCOL_ICMPV6)) return NO_FAULT;
  if (at + ICMP_ID + 2 > end) return FAULT.truncated;
  return parseIcmp(view, quoted);
}

function quotedIpv4(view: DataView, offset: number, end: number, quoted: PacketHeader): number {
  const headerBytes = (view.getUint8(offset) & 0x0f) * 4;
  if (headerBytes < IPV4_HEADER_BYTES) return FAULT.bad_ip_header;
  if (offset + headerBytes > end) return FAULT.truncated;
  readIpv4Fields(view, offset, headerBytes, end - offset, quoted);
  return NO_FAULT;
}

function quotedIpv6(view: DataView, offset: number, end: number, quoted: PacketHeader): number {
  if (offset + IPV6_HEADER_BYTES > end) return FAULT.truncated;
  readIpv6Fields(view, offset, end - offset, quoted);
  return walkExtensions(view, end, view.getUint8(offset + IPV6_NEXT_HEADER), quoted);
}
