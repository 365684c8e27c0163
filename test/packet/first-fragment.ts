import { FLAG_MORE_FRAGMENTS, IPV4_FRAGMENT, IPV4_HEADER_BYTES, writeIpv4Checksum } from "../../lib/packet/ipv4.js";

/** Turns an IPv4 packet without options into the first fragment of a longer one. */
export function asFirstFragment(packet: Uint8Array): Uint8Array {
  const view = new DataView(packet.buffer, packet.byteOffset);
  view.setUint16(IPV4_FRAGMENT, FLAG_MORE_FRAGMENTS);
  writeIpv4Checksum(view, 0, IPV4_HEADER_BYTES);
  return packet;
}
