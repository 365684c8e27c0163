import { IPV4_HEADER_BYTES, PROTOCOL_ICMP, writeIpv4Header } from "../../lib/packet/ipv4.js";
import { address } from "../packet/packet-kit.js";

/** Builds the IPv4 error "port unreachable". `quoted` has an even length. */
export function icmpError(from: string, to: string, quoted: Uint8Array): Uint8Array {
  const packet = Uint8Array.of(...new Uint8Array(IPV4_HEADER_BYTES), 3, 3, 0, 0, 0, 0, 0, 0, ...quoted);
  const view = new DataView(packet.buffer);
  const ends = { source: address(from), destination: address(to), protocol: PROTOCOL_ICMP };
  writeIpv4Header(view, 0, { ...ends, totalBytes: packet.length, tos: 0, ttl: 64, id: 0, fragment: 0 });
  let sum = 0;
  for (let at = IPV4_HEADER_BYTES; at < packet.length; at += 2) sum += view.getUint16(at);
  view.setUint16(IPV4_HEADER_BYTES + 2, ~(sum % 0xffff));
  return packet;
}
