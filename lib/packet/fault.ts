/**
 * Faults of a packet's bytes, as numbers that the packet path can return: the index in `PACKET_FAULTS`, or `NO_FAULT`
 * (-1). The drop reasons of the data planes begin with this list, so each fault has a drop counter.
 */
export const PACKET_FAULTS = [
  "truncated", // shorter than its headers, or than its own length field says
  "bad_ip_header", // invalid version, header length or total length
  "bad_ip_checksum",
  "bad_transport_header", // invalid TCP data offset or UDP length
  "fragment", // not a whole packet
  "unsupported_protocol", // a protocol whose ports the parser cannot read
  "bad_extension_header", // IPv6: too many, longer than the packet, or of a kind that is refused (RFC 5095)
  "bad_ip_address", // never valid on the wire: 0.0.0.0/8, or IPv4-mapped IPv6 (our tables' form of IPv4)
] as const;

export type PacketFault = (typeof PACKET_FAULTS)[number];

export const NO_FAULT = -1;

export const FAULT: Readonly<Record<PacketFault, number>> = Object.freeze(
  Object.fromEntries(PACKET_FAULTS.map((fault, index) => [fault, index])) as Record<PacketFault, number>,
);
