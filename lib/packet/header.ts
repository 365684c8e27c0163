/**
 * Result of parsing a packet, as numbers. Each pipeline has one, which is filled again for every packet.
 *
 * An address is four 32-bit words for both families, so that one table and one comparison serve both. IPv4 a.b.c.d is
 * kept as the IPv4-mapped ::ffff:a.b.c.d, which no IPv6 packet may carry (RFC 4291 §2.5.5.2; parsing refuses it). The
 * words are *signed*: V8 keeps those without a heap number, where an unsigned one above 2^31 - 1 costs 16 bytes
 * whenever it is stored or passed on.
 *
 *               word 0   word 1   word 2       word 3
 *     IPv4         0        0     0x0000ffff   a.b.c.d
 *     IPv6      bits 0..31 of the address ...  bits 96..127
 */

/** Word 2 of an IPv4 address; words 0 and 1 are 0. */
export const MAPPED_WORD = 0xffff;

export class PacketHeader {
  /** Address family, 4 or 6. */
  family = 4;
  /** Offset of the IP header in the packet buffer. */
  offset = 0;
  /** Length of the IP header with options or extension headers. The transport header follows it. */
  headerBytes = 0;
  /** Length of the whole packet according to its IP header. Bytes after it are padding. */
  totalBytes = 0;
  /** IPv4 TOS or IPv6 traffic class: DSCP and ECN. */
  tos = 0;
  /** IPv4 TTL or IPv6 hop limit. */
  ttl = 0;
  /** Protocol number of the transport header. In IPv6 the last extension header names it. */
  protocol = 0;
  /** Flags and offset as in the IPv4 header. Those of an IPv6 fragment header are converted to the same form. */
  fragment = 0;
  /** Identification of the IPv4 header or the IPv6 fragment header, signed. */
  fragmentId = 0;
  /** Offset of the IPv6 fragment header in the packet buffer; 0: there is none. */
  fragmentOffset = 0;
  source0 = 0;
  source1 = 0;
  source2 = 0;
  source3 = 0;
  destination0 = 0;
  destination1 = 0;
  destination2 = 0;
  destination3 = 0;
  /** Offset of the transport header in the packet buffer. */
  transportOffset = 0;
  /**
   * Ports of TCP and UDP. The identifier of an ICMP echo takes the place of a port (RFC 5508 §3): it is the source port
   * of a request and the destination port of a reply. The fields of the transport header are 0 until it is parsed.
   */
  sourcePort = 0;
  destinationPort = 0;
  tcpFlags = 0;
  /** Type and code of ICMP and ICMPv6. */
  icmpType = 0;
  icmpCode = 0;
  /** Identifier of an echo request or reply. */
  icmpId = 0;
  /** Transport payload: [payloadOffset, offset + totalBytes). */
  payloadOffset = 0;

  /** IPv4 source, unsigned 32 bits in host order. The packet path uses the words instead. */
  get source(): number {
    return this.source3 >>> 0;
  }

  /** IPv4 destination, in the same form as `source`. */
  get destination(): number {
    return this.destination3 >>> 0;
  }
}

export const createPacketHeader = (): PacketHeader => new PacketHeader();

/** Resets the fields of the transport header, which hold those of the previous packet. */
export function clearTransport(header: PacketHeader): void {
  header.sourcePort = 0;
  header.destinationPort = 0;
  header.tcpFlags = 0;
  header.icmpType = 0;
  header.icmpCode = 0;
  header.icmpId = 0;
}
