/**
 * Parses a packet in two steps: the IP header of either family, then the transport header. All offsets in the result
 * are safe to read, whatever the bytes are.
 */
import { FAULT, NO_FAULT } from "./fault.js";
import type { PacketHeader } from "./header.js";
import { parseIcmp } from "./icmp.js";
import {
  FRAGMENT_OFFSET_MASK,
  isFragment,
  parseIpv4Header,
  PROTOCOL_ICMP,
  PROTOCOL_ICMPV6,
  PROTOCOL_TCP,
  PROTOCOL_UDP,
} from "./ipv4.js";
import { parseIpv6Header } from "./ipv6.js";
import { parseTcp, TCP_ACK, TCP_FIN, TCP_SYN } from "./tcp.js";
import { parseUdp, parseUdpPorts } from "./udp.js";

const FRAGMENT_HEADER_BYTES = 8;

/** Parses the IP header of the packet in [offset, offset + length). Its version field selects the family. */
export function parseIpHeader(view: DataView, offset: number, length: number, header: PacketHeader): number {
  if (length > 0 && view.getUint8(offset) >>> 4 === 6) return parseIpv6Header(view, offset, length, header);
  return parseIpv4Header(view, offset, length, header);
}

/** Parses the ports of a packet whose IP header is parsed. Refuses fragments, whose ports are not reliable. */
export function parseTransport(view: DataView, header: PacketHeader): number {
  if (isFragment(header.fragment)) return FAULT.fragment;
  if (header.protocol === PROTOCOL_TCP) return parseTcp(view, header);
  if (header.protocol === PROTOCOL_UDP) return parseUdp(view, header);
  return FAULT.unsupported_protocol;
}

/**
 * Parses the ports of a first fragment. Its transport header must be complete: attackers split it over two fragments to
 * pass port filters (RFC 1858). In IPv6 it must directly follow the fragment header. Behind options, a later fragment
 * could overwrite it.
 */
export function parseFirstFragment(view: DataView, header: PacketHeader): number {
  if (header.family === 6 && header.transportOffset !== header.fragmentOffset + FRAGMENT_HEADER_BYTES)
    return FAULT.bad_extension_header;
  if (header.protocol === PROTOCOL_TCP) return parseTcp(view, header);
  if (header.protocol === PROTOCOL_UDP) return parseUdpPorts(view, header);
  return isIcmp(header) ? parseIcmp(view, header) : FAULT.unsupported_protocol;
}

/** Like `parseUpperLayer`, for a whole packet or a first fragment. */
export const parsePorts = (view: DataView, header: PacketHeader): number =>
  isFragment(header.fragment) ? parseFirstFragment(view, header) : parseUpperLayer(view, header);

/** True for a fragment other than the first one. */
export const isLaterFragment = (fragment: number): boolean => (fragment & FRAGMENT_OFFSET_MASK) !== 0;

/**
 * True for a SYN without ACK, even with FIN or RST, like `begins_handshake` in `mux-packet.h`. `starts_tcp_flow` in
 * `common.h` excludes those two flags.
 */
export const startsTcpFlow = ({ protocol, tcpFlags }: PacketHeader): boolean =>
  protocol === PROTOCOL_TCP && (tcpFlags & (TCP_SYN | TCP_ACK)) === TCP_SYN;

/** True for protocols with ports: TCP and UDP. */
export const hasPorts = (protocol: number): boolean => protocol === PROTOCOL_TCP || protocol === PROTOCOL_UDP;

/** True when the protocol is ICMP of the packet's own family. */
export const isIcmp = (header: PacketHeader): boolean =>
  header.protocol === (header.family === 4 ? PROTOCOL_ICMP : PROTOCOL_ICMPV6);

/** Like `parseTransport`, and also accepts ICMP of the packet's own family. */
export function parseUpperLayer(view: DataView, header: PacketHeader): number {
  if (!isIcmp(header)) return parseTransport(view, header);
  return isFragment(header.fragment) ? FAULT.fragment : parseIcmp(view, header);
}

/** Parses IPv4 with TCP or UDP, both steps. Returns `NO_FAULT` or the index of the fault in `PACKET_FAULTS`. */
export function parsePacket(view: DataView, offset: number, length: number, header: PacketHeader): number {
  const fault = parseIpv4Header(view, offset, length, header);
  return fault === NO_FAULT ? parseTransport(view, header) : fault;
}

/** Parses either family with TCP, UDP or ICMP, both steps. */
export function parseIpPacket(view: DataView, offset: number, length: number, header: PacketHeader): number {
  const fault = parseIpHeader(view, offset, length, header);
  return fault === NO_FAULT ? parseUpperLayer(view, header) : fault;
}

/** True for a TCP segment that its receiver acknowledges: it has data, or a FIN. */
export const hasDataOrFin = ({ protocol, tcpFlags, payloadOffset, offset, totalBytes }: PacketHeader): boolean =>
  protocol === PROTOCOL_TCP && (payloadOffset < offset + totalBytes || (tcpFlags & TCP_FIN) !== 0);
