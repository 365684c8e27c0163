/**
 * The tunnel between MUXes and hosts. It has two formats, and every receiver accepts both:
 *
 *     IP-in-IP      [ IP | inner packet ]                  RFC 2003, RFC 2473
 *     GRE-in-UDP    [ IP | UDP | GRE | inner packet ]      RFC 8086
 *
 * The UDP source port comes from the flow's hash, so that routers and NICs spread the flows between two
 * servers over their links and queues. The UDP checksum is 0, also in IPv6 (RFC 8086 §6.2): the inner packet has its
 * own checksums, and receivers check both outer addresses. The GRE header has no optional field.
 *
 * `ip-in-ip.ts` has the rules of the outer IP header, which hold for both formats. `lib/linux/bpf/tunnel.h` is the same
 * for the programs in the kernel.
 */
import { isIpv4Words } from "./address-words.js";
import type { PacketHeader } from "./header.js";
import {
  innerFamily,
  innerProtocol,
  OUTER_BYTES,
  OUTER_IPV6_BYTES,
  OUTER_TTL,
  writeOuterHeader,
  writeOuterIpv6Header,
} from "./ip-in-ip.js";
import { FRAGMENT_OFFSET_MASK, isFragment, PROTOCOL_UDP } from "./ipv4.js";
import { UDP_CHECKSUM, UDP_DESTINATION_PORT, UDP_HEADER_BYTES, UDP_LENGTH } from "./udp.js";

export const IP_IN_IP = 1;
export const GRE_IN_UDP = 2;
export type TunnelFormat = typeof IP_IN_IP | typeof GRE_IN_UDP;

/** A non-empty set of tunnel formats, as a bit mask. */
export type TunnelFormats = TunnelFormat | typeof BOTH_FORMATS;
export const BOTH_FORMATS = 3;

/** UDP destination port of GRE-in-UDP, assigned by IANA. */
export const TUNNEL_PORT = 4_754;
/** Source ports are 49152 to 65535, and carry 14 bits of the flow's hash (RFC 8086 §3.2.1). */
const ENTROPY_PORT_FIRST = 0xc000;
/** Length of the UDP and the GRE header. */
const GRE_IN_UDP_BYTES = UDP_HEADER_BYTES + 4;
// Whole GRE headers: no flags, version 0, and the EtherType of the inner packet (RFC 2784).
const GRE_IPV4 = 0x0800;
const GRE_IPV6 = 0x86dd;

/** The format to use when several work. */
export const preferredFormat = (formats: number): TunnelFormat =>
  (formats & GRE_IN_UDP) === 0 ? IP_IN_IP : GRE_IN_UDP;

/** Number of bytes that the tunnel adds to a packet: 20 to 52. */
export const overheadBytes = (format: TunnelFormat, isIpv6: boolean): number =>
  (isIpv6 ? OUTER_IPV6_BYTES : OUTER_BYTES) + (format === GRE_IN_UDP ? GRE_IN_UDP_BYTES : 0);

// ---- writing ----

/** Writes outer headers. A sender keeps one, and sets its fields for each packet, which allocates nothing. */
export class TunnelWriter {
  format: TunnelFormat = IP_IN_IP;
  /** Family of the inner packet, 4 or 6. */
  family = 4;
  /** DSCP and ECN of the inner packet. */
  tos = 0;
  /** Hash of the inner flow. It selects the UDP source port and the IPv6 flow label. */
  hash = 0;
  ttl = OUTER_TTL;

  /** Sets the fields for the next packet, and resets the outer TTL to `OUTER_TTL`. */
  set(format: TunnelFormat, family: number, tos: number, hash: number): this {
    this.format = format;
    this.family = family;
    this.tos = tos;
    this.hash = hash;
    this.ttl = OUTER_TTL;
    return this;
  }

  /** Writes the headers at `at`, between two IPv4 addresses of 32 bits. The inner packet follows them. */
  writeIpv4(view: DataView, at: number, source: number, destination: number, innerBytes: number): void {
    const payloadBytes = this.#writeUdp(view, at + OUTER_BYTES, innerBytes);
    writeOuterHeader(view, at, source, destination, this.tos, payloadBytes, this.#protocol(), this.ttl);
  }

  /** Like `writeIpv4`, for IPv6. Each address is the four words at an offset of an array. */
  writeIpv6(
    view: DataView,
    at: number,
    from: Int32Array,
    fromAt: number,
    to: Int32Array,
    toAt: number,
    innerBytes: number,
  ): void {
    const payloadBytes = this.#writeUdp(view, at + OUTER_IPV6_BYTES, innerBytes);
    writeOuterIpv6Header(
      view,
      at,
      from,
      fromAt,
      to,
      toAt,
      this.tos,
      payloadBytes,
      this.#protocol(),
      this.hash,
      this.ttl,
    );
  }

  /** Like `writeIpv4`, for addresses of either family, four words each. */
  write(view: DataView, at: number, from: Int32Array, to: Int32Array, innerBytes: number): void {
    if (isIpv4Words(to[0]!, to[1]!, to[2]!)) this.writeIpv4(view, at, from[3]!, to[3]!, innerBytes);
    else this.writeIpv6(view, at, from, 0, to, 0, innerBytes);
  }

  #protocol(): number {
    return this.format === GRE_IN_UDP ? PROTOCOL_UDP : innerProtocol(this.family);
  }

  /** Writes the UDP and GRE headers if the format has them. Returns the number of bytes behind the outer IP header. */
  #writeUdp(view: DataView, at: number, innerBytes: number): number {
    if (this.format !== GRE_IN_UDP) return innerBytes;
    view.setUint16(at, ENTROPY_PORT_FIRST | (this.hash & 0xffff));
    view.setUint16(at + UDP_DESTINATION_PORT, TUNNEL_PORT);
    view.setUint16(at + UDP_LENGTH, GRE_IN_UDP_BYTES + innerBytes);
    view.setUint16(at + UDP_CHECKSUM, 0);
    view.setUint32(at + UDP_HEADER_BYTES, this.family === 4 ? GRE_IPV4 : GRE_IPV6);
    return GRE_IN_UDP_BYTES + innerBytes;
  }
}

// ---- reading; `outer` is a parsed IP header ----

/**
 * Family of the inner packet, 4 or 6; 0: not a tunnel packet. A fragment of a UDP datagram gives 0, because senders
 * never fragment an outer packet.
 */
export function tunnelledFamily(view: DataView, outer: PacketHeader): number {
  if (outer.protocol !== PROTOCOL_UDP) return innerFamily(outer.protocol);
  if (isFragment(outer.fragment) || outer.totalBytes - outer.headerBytes < GRE_IN_UDP_BYTES) return 0;
  const at = outer.transportOffset;
  if (view.getUint16(at + UDP_DESTINATION_PORT) !== TUNNEL_PORT) return 0;
  const gre = view.getUint32(at + UDP_HEADER_BYTES);
  return gre === GRE_IPV4 ? 4 : gre === GRE_IPV6 ? 6 : 0;
}

/** True if protocol and port are a tunnel's. It ignores the contents, which an ICMP error may not have quoted. */
export function isToTunnel(view: DataView, outer: PacketHeader): boolean {
  if (outer.protocol !== PROTOCOL_UDP) return innerFamily(outer.protocol) !== 0;
  const hasPorts = (outer.fragment & FRAGMENT_OFFSET_MASK) === 0 && outer.totalBytes - outer.headerBytes >= 4;
  return hasPorts && view.getUint16(outer.transportOffset + UDP_DESTINATION_PORT) === TUNNEL_PORT;
}

/** Format of a tunnel packet. */
export const formatOf = (outer: PacketHeader): TunnelFormat =>
  outer.protocol === PROTOCOL_UDP ? GRE_IN_UDP : IP_IN_IP;

/** Offset of the inner packet in the packet buffer. */
export const innerOffset = (outer: PacketHeader): number =>
  outer.transportOffset + (outer.protocol === PROTOCOL_UDP ? GRE_IN_UDP_BYTES : 0);

/** Number of bytes from `innerOffset` to the end of the tunnel packet. */
export const innerLength = (outer: PacketHeader): number => outer.offset + outer.totalBytes - innerOffset(outer);

/** Returns the bits of the flow's hash in the outer headers: 20 bits with IPv6, else 14 bits with UDP, else 0. */
export function hashOf(view: DataView, outer: PacketHeader): number {
  if (outer.family === 6) return view.getInt32(outer.offset) & 0xf_ffff;
  return outer.protocol === PROTOCOL_UDP ? view.getUint16(outer.transportOffset) & ~ENTROPY_PORT_FIRST : 0;
}
