/**
 * [pure] Packets of the path test: UDP, with this payload. Numbers are big-endian.
 *
 *      0  16  "ananta path test"
 *     16   8  random number of the sender's process
 *     24   4  IPv4 address of the sender in the pool of MUXes
 *     28   4  number that the sender has given the tested VIP
 *     32   1  kind: 1 test, 2 receipt, 3 control
 */
import type { Ipv4 } from "../../lib/core/brands.js";
import { isIpv4Words } from "../../lib/packet/address-words.js";
import { buildIpv6Packet, buildUdpPacket } from "../../lib/packet/build.js";
import { IPV4_HEADER_BYTES, IPV4_PROTOCOL, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { IPV6_HEADER_BYTES, IPV6_NEXT_HEADER } from "../../lib/packet/ipv6.js";
import { UDP_DESTINATION_PORT, UDP_HEADER_BYTES, UDP_LENGTH, UDP_SOURCE_PORT } from "../../lib/packet/udp.js";
import { PEER_PORT } from "../peers/peer-message.js";

/** Destination port of test packets. Receipts and control packets go to `PEER_PORT`. */
export const PATH_TEST_PORT = 46_803;

export const TEST = 1;
export const RECEIPT = 2;
export const CONTROL = 3;

const MAGIC = new TextEncoder().encode("ananta path test");
const [MARK_AT, SENDER_AT, NUMBER_AT, KIND_AT] = [16, 24, 28, 32];
/** Length of the payload. It is odd, so that few other packets have the same size. */
const PAYLOAD_BYTES = 33;
const DATAGRAM_BYTES = UDP_HEADER_BYTES + PAYLOAD_BYTES;
const IPV4_BYTES = IPV4_HEADER_BYTES + DATAGRAM_BYTES;
const IPV6_BYTES = IPV6_HEADER_BYTES + DATAGRAM_BYTES;
/** TTL of test packets: enough to pass some routers, and low enough to end a routing loop soon. */
const TTL = 16;

export interface PathMessage {
  readonly kind: number;
  readonly mark: bigint;
  /** IPv4 address of the sender, as a signed 32-bit number. */
  readonly sender: number;
  readonly number: number;
}

/** Addresses are four words each, of one family. */
export function buildPathPacket(
  message: PathMessage,
  from: Int32Array,
  to: Int32Array,
  sourcePort: number,
): Uint8Array {
  const body = new Uint8Array(DATAGRAM_BYTES);
  const payload = body.subarray(UDP_HEADER_BYTES);
  const fields = new DataView(body.buffer, UDP_HEADER_BYTES);
  payload.set(MAGIC);
  fields.setBigUint64(MARK_AT, message.mark);
  fields.setInt32(SENDER_AT, message.sender);
  fields.setUint32(NUMBER_AT, message.number);
  fields.setUint8(KIND_AT, message.kind);
  const destinationPort = message.kind === TEST ? PATH_TEST_PORT : PEER_PORT;
  if (isIpv4Words(to[0]!, to[1]!, to[2]!)) {
    const [source, destination] = [(from[3]! >>> 0) as Ipv4, (to[3]! >>> 0) as Ipv4];
    return buildUdpPacket({ source, destination, sourcePort, destinationPort, ttl: TTL, payload });
  }
  const header = new DataView(body.buffer);
  header.setUint16(UDP_SOURCE_PORT, sourcePort);
  header.setUint16(UDP_DESTINATION_PORT, destinationPort);
  header.setUint16(UDP_LENGTH, DATAGRAM_BYTES);
  return buildIpv6Packet({ source: from, destination: to, protocol: PROTOCOL_UDP, body, hopLimit: TTL });
}

/** Returns null for other packets, and allocates nothing for them. */
export function readPathPacket(view: DataView, offset: number, length: number): PathMessage | null {
  const isIpv4 = length === IPV4_BYTES;
  if (!isIpv4 && length !== IPV6_BYTES) return null;
  if (view.getUint8(offset) >>> 4 !== (isIpv4 ? 4 : 6)) return null;
  if (view.getUint8(offset + (isIpv4 ? IPV4_PROTOCOL : IPV6_NEXT_HEADER)) !== PROTOCOL_UDP) return null;
  const at = offset + length - PAYLOAD_BYTES;
  const port = view.getUint16(at - UDP_HEADER_BYTES + UDP_DESTINATION_PORT);
  if (port !== PATH_TEST_PORT && port !== PEER_PORT) return null;
  for (let index = 0; index < MAGIC.length; index++) if (view.getUint8(at + index) !== MAGIC[index]) return null;
  return {
    kind: view.getUint8(at + KIND_AT),
    mark: view.getBigUint64(at + MARK_AT),
    sender: view.getInt32(at + SENDER_AT),
    number: view.getUint32(at + NUMBER_AT),
  };
}
