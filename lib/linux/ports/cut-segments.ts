/** Segments super-packets (GSO) in software. NICs cannot do this for packets with a tunnel header. */
import type { PacketBatch } from "../../dataplane/packet-batch.js";
import { checksum, foldSum, sumWords } from "../../packet/checksum.js";
import { NO_FAULT } from "../../packet/fault.js";
import { createPacketHeader } from "../../packet/header.js";
import {
  IPV4_CHECKSUM,
  IPV4_ID,
  IPV4_SOURCE,
  IPV4_TOTAL_LENGTH,
  PROTOCOL_TCP,
  PROTOCOL_UDP,
} from "../../packet/ipv4.js";
import { IPV6_HEADER_BYTES, IPV6_PAYLOAD_LENGTH, IPV6_SOURCE } from "../../packet/ipv6.js";
import { parseIpHeader } from "../../packet/parse.js";
import { innerOffset, tunnelledFamily } from "../../packet/tunnel.js";
import { UDP_CHECKSUM, UDP_HEADER_BYTES, UDP_LENGTH } from "../../packet/udp.js";
import { TCP_CHECKSUM, TCP_FIN, TCP_FLAGS, TCP_PSH, TCP_SEQUENCE } from "../../packet/tcp.js";
import { isOfTcp, type Segmentation } from "./port.js";
import { isSuperPacket } from "./vnet-header.js";

/** TCP flag that reports a reduced congestion window once (RFC 3168 §6.1.2), so only the first segment has it. */
const TCP_CWR = 0x80;

/**
 * Appends the segments or datagrams of the super-packet at `index` to `to`, with the same link. If it has an outer
 * header, each of them gets one. Returns false if there is no room for all.
 */
export function cutSegments(from: PacketBatch, index: number, how: Segmentation, to: PacketBatch): boolean {
  const { segmentBytes } = how;
  const isTcp = isOfTcp(how);
  const protocol = isTcp ? PROTOCOL_TCP : PROTOCOL_UDP;
  const offset = from.offsets[index]!; // index < count
  const end = offset + from.lengths[index]!;
  const outerBytes = outerBytesAt(from.view, offset, end - offset);
  const outerIpBytes = ipBytesAt(from.view, offset);
  const isIpv4 = isIpv4At(from.view, offset + outerBytes);
  const transportAt = outerBytes + ipBytesAt(from.view, offset + outerBytes);
  const headerBytes =
    transportAt + (isTcp ? (from.view.getUint8(offset + transportAt + 12) >>> 4) * 4 : UDP_HEADER_BYTES);
  const identification = isIpv4 ? from.view.getUint16(offset + outerBytes + IPV4_ID) : 0;
  const { view } = to;
  let number = 0;
  for (let data = offset + headerBytes; number === 0 || data < end; data += segmentBytes, number++) {
    const bytes = Math.min(segmentBytes, end - data);
    const at = to.reserve(headerBytes + bytes, from.links[index]!);
    if (at < 0) return false;
    to.copyIn(from, offset, at, headerBytes);
    to.copyIn(from, data, at + headerBytes, bytes);
    const ip = at + outerBytes;
    const transport = at + transportAt;
    const transportBytes = headerBytes - transportAt + bytes;
    if (isTcp) {
      const sequence = view.getUint32(transport + TCP_SEQUENCE) + data - offset - headerBytes;
      view.setUint32(transport + TCP_SEQUENCE, sequence >>> 0);
      const absent = (data + bytes < end ? TCP_FIN | TCP_PSH : 0) | (number > 0 ? TCP_CWR : 0);
      view.setUint8(transport + TCP_FLAGS, view.getUint8(transport + TCP_FLAGS) & ~absent);
    } else view.setUint16(transport + UDP_LENGTH, transportBytes);
    if (isIpv4) view.setUint16(ip + IPV4_ID, (identification + number) & 0xffff);
    setLength(view, ip, transport + transportBytes);
    if (outerBytes > 0) setLength(view, at, transport + transportBytes);
    if (outerBytes > outerIpBytes) view.setUint16(at + outerIpBytes + UDP_LENGTH, headerBytes + bytes - outerIpBytes);
    const addresses = isIpv4 ? sumWords(view, ip + IPV4_SOURCE, 8) : sumWords(view, ip + IPV6_SOURCE, 32);
    const position = transport + (isTcp ? TCP_CHECKSUM : UDP_CHECKSUM);
    view.setUint16(position, 0);
    const sum = ~foldSum(addresses + protocol + transportBytes + foldSum(sumWords(view, transport, transportBytes)));
    view.setUint16(position, (sum & 0xffff) === 0 && !isTcp ? 0xffff : sum & 0xffff); // 0 means "none" in UDP
  }
  return true;
}

/** True for a tunnel packet that contains segments as `how` describes. It must be cut before it is sent. */
export function isTunnelOfSegments({ view, offsets, lengths }: PacketBatch, index: number, how: Segmentation): boolean {
  if (how.kind === 0) return false;
  const offset = offsets[index]!; // index < count
  const outerBytes = outerBytesAt(view, offset, lengths[index]!);
  return outerBytes > 0 && isSuperPacket(view, offset + outerBytes, how);
}

const isIpv4At = (view: DataView, at: number): boolean => view.getUint8(at) >>> 4 === 4;

/** Length of the IP header at `at`. IPv6 extension headers are ignored, because no super-packet of ours has them. */
const ipBytesAt = (view: DataView, at: number): number =>
  isIpv4At(view, at) ? (view.getUint8(at) & 15) * 4 : IPV6_HEADER_BYTES;

const outer = createPacketHeader();

/** Length of the outer headers of the packet at `at`; 0: it has none. */
function outerBytesAt(view: DataView, at: number, length: number): number {
  const isTunnel = parseIpHeader(view, at, length, outer) === NO_FAULT && tunnelledFamily(view, outer) !== 0;
  return isTunnel ? innerOffset(outer) - at : 0;
}

/** Writes the length of a packet that ends at `end` into its IP header at `at`. */
function setLength(view: DataView, at: number, end: number): void {
  if (!isIpv4At(view, at)) {
    view.setUint16(at + IPV6_PAYLOAD_LENGTH, end - at - IPV6_HEADER_BYTES);
    return;
  }
  view.setUint16(at + IPV4_TOTAL_LENGTH, end - at);
  view.setUint16(at + IPV4_CHECKSUM, 0);
  view.setUint16(at + IPV4_CHECKSUM, checksum(view, at, ipBytesAt(view, at)));
}
