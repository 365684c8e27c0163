/** Builds a valid packet without payload from the IP and TCP headers of a segment. */
import { checksum, foldSum, pseudoHeaderSum, sumWords } from "./checksum.js";
import { IPV4_CHECKSUM, IPV4_DESTINATION, IPV4_SOURCE, IPV4_TOTAL_LENGTH, PROTOCOL_TCP } from "./ipv4.js";
import { IPV6_HEADER_BYTES, IPV6_PAYLOAD_LENGTH, ipv6TransportChecksum } from "./ipv6.js";
import { TCP_CHECKSUM } from "./tcp.js";

/** Returns a copy with new lengths and checksums. They are recomputed, as the sender may use checksum offload. */
export function withoutData(headers: Uint8Array, ipBytes: number): Uint8Array {
  const packet = headers.slice();
  const view = new DataView(packet.buffer);
  const tcpBytes = packet.length - ipBytes;
  view.setUint16(ipBytes + TCP_CHECKSUM, 0);
  if (view.getUint8(0) >> 4 === 6) {
    view.setUint16(IPV6_PAYLOAD_LENGTH, packet.length - IPV6_HEADER_BYTES);
    view.setUint16(ipBytes + TCP_CHECKSUM, ipv6TransportChecksum(view, 0, ipBytes, tcpBytes, PROTOCOL_TCP));
    return packet;
  }
  view.setUint16(IPV4_TOTAL_LENGTH, packet.length);
  view.setUint16(IPV4_CHECKSUM, 0);
  view.setUint16(IPV4_CHECKSUM, checksum(view, 0, ipBytes));
  const pseudo = pseudoHeaderSum(view.getUint32(IPV4_SOURCE), view.getUint32(IPV4_DESTINATION), PROTOCOL_TCP, tcpBytes);
  view.setUint16(ipBytes + TCP_CHECKSUM, ~foldSum(pseudo + sumWords(view, ipBytes, tcpBytes)));
  return packet;
}
