/** Builds the agent's own IPv4 and IPv6 packets: answers, keepalives, health checks. They are rare and may allocate. */
import type { Ipv4 } from "../../lib/core/brands.js";
import { isIpv4Words } from "../../lib/packet/address-words.js";
import {
  buildIpv6Packet,
  buildTcpPacket,
  buildUdpPacket,
  type FlowFields,
  type TcpFields,
} from "../../lib/packet/build.js";
import { IPV4_HEADER_BYTES, PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";

interface Ends {
  /** Addresses as four words each, see `lib/packet/header.ts`. Both have the same family. */
  readonly source: Int32Array;
  readonly destination: Int32Array;
}

export function buildSegment(fields: Omit<TcpFields, "source" | "destination"> & Ends): Uint8Array {
  return inFamily(fields, PROTOCOL_TCP, (source, destination) => buildTcpPacket({ ...fields, source, destination }));
}

export function buildDatagram(fields: Omit<FlowFields, "source" | "destination"> & Ends): Uint8Array {
  return inFamily(fields, PROTOCOL_UDP, (source, destination) => buildUdpPacket({ ...fields, source, destination }));
}

/** Builds a packet in the family of its ends. IPv6 takes the transport part from `build`, with a new checksum. */
function inFamily(
  { source, destination }: Ends,
  protocol: number,
  build: (source: Ipv4, destination: Ipv4) => Uint8Array,
): Uint8Array {
  const packet = build((source[3]! >>> 0) as Ipv4, (destination[3]! >>> 0) as Ipv4); // four words
  if (isIpv4Words(source[0]!, source[1]!, source[2]!)) return packet;
  return buildIpv6Packet({ source, destination, protocol, body: packet.subarray(IPV4_HEADER_BYTES) });
}
