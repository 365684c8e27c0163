/**
 * VXLAN (RFC 7348): an Ethernet frame in a UDP datagram.
 *
 *     UDP header 8 | flags 4, network identifier 3, 0 | Ethernet header 14 | packet
 */
import type { AddressWords } from "./ipv6.js";
import { UDP_DESTINATION_PORT, UDP_HEADER_BYTES, UDP_LENGTH, UDP_SOURCE_PORT } from "./udp.js";

/** UDP port of VXLAN. */
export const VXLAN_PORT = 4_789;
/** Flag for a valid network identifier. */
const HAS_VNI = 0x0800_0000;
const ETHERNET_AT = UDP_HEADER_BYTES + 8;
/** Bytes between the IP header of the datagram and the packet inside. */
export const VXLAN_PACKET_AT = ETHERNET_AT + 14;

export interface VxlanFrame {
  readonly sourcePort: number;
  /** Network identifier, 24 bits. */
  readonly vni: number;
  /** Backend that has sent or gets the packet. Its hardware address in the frame ends with its IP address. */
  readonly backend: AddressWords;
  readonly isToBackend: boolean;
}

/**
 * Writes everything before the inner packet of `packetBytes` bytes at `at`, which must be followed by the packet. The
 * checksum is 0, which means "none" with IPv4. Hardware addresses are 02:00 and the last four bytes of the backend's IP
 * address, and 02:00:00:00:00:00 for the other side.
 */
export function writeVxlan(view: DataView, at: number, packetBytes: number, isIpv6: boolean, frame: VxlanFrame): void {
  view.setUint16(at + UDP_SOURCE_PORT, frame.sourcePort);
  view.setUint16(at + UDP_DESTINATION_PORT, VXLAN_PORT);
  view.setUint32(at + UDP_LENGTH, (VXLAN_PACKET_AT + packetBytes) << 16); // also zeroes the checksum
  view.setUint32(at + UDP_HEADER_BYTES, HAS_VNI);
  view.setUint32(at + UDP_HEADER_BYTES + 4, frame.vni << 8);
  const destination = at + ETHERNET_AT;
  view.setUint16(destination, 0x0200);
  view.setInt32(destination + 2, frame.isToBackend ? frame.backend[3] : 0); // an address has four words
  view.setUint16(destination + 6, 0x0200);
  view.setInt32(destination + 8, frame.isToBackend ? 0 : frame.backend[3]);
  view.setUint16(destination + 12, isIpv6 ? 0x86dd : 0x0800);
}
