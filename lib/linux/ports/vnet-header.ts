/**
 * `struct virtio_net_hdr`, which packet sockets and tap devices put before each frame. It describes work that was left
 * to the receiver: the last step of a checksum, and the cutting of a super-packet.
 *
 *     0 flags | 1 kind | 2 length of headers | 4 size of segments | 6 start of checksummed part | 8 offset of checksum
 *
 * Numbers are in host byte order. Both positions count from the Ethernet header.
 */
import { PACKET_BYTES_MAX, type PacketBatch } from "../../dataplane/packet-batch.js";
import { foldSum, sumWords } from "../../packet/checksum.js";
import { DATAGRAMS, type Segmentation } from "./port.js";

export const VNET_BYTES = 10;
export const ETHERNET_BYTES = 14;
/** Length of both headers in front of an IP packet. */
export const HEAD_BYTES = VNET_BYTES + ETHERNET_BYTES;
export const FRAME_BYTES_MAX = HEAD_BYTES + PACKET_BYTES_MAX;
/** Up to this length a loop is faster than a view object. */
const LOOP_BYTES = 128;
const NEEDS_CHECKSUM = 1;
const TCP = 6;
const UDP = 17;
const CHECKSUM_AT = { [TCP]: 16, [UDP]: 6 };
const UDP_HEADER_BYTES = 8;

/**
 * Finishes the checksum of the packet at [offset, end) of `packets` if the header at `at` of `view` requires it. The
 * field already holds the sum of the pseudo header, so the sum over the whole part is the correct checksum.
 */
export function finishChecksum(view: DataView, at: number, packets: DataView, offset: number, end: number): void {
  if ((view.getUint8(at) & NEEDS_CHECKSUM) === 0) return;
  const start = offset + view.getUint16(at + 6, true) - ETHERNET_BYTES;
  const position = start + view.getUint16(at + 8, true);
  if (start < offset || position + 2 > end) return; // the packet was cut short
  const sum = ~foldSum(sumWords(packets, start, end - start)) & 0xffff;
  packets.setUint16(position, sum === 0 ? 0xffff : sum); // 0 means "none" in UDP; in TCP both are the same number
}

/** True if the packet at `offset` is a super-packet of the protocol in `how`. An ICMP error about one is not. */
export function isSuperPacket(view: DataView, offset: number, how: Segmentation): boolean {
  return how.kind !== 0 && protocolOf(view, offset) === (how.kind === DATAGRAMS ? UDP : TCP);
}

/**
 * Writes a packet of the batch behind the virtio and Ethernet headers, without changing the MAC addresses. Returns the
 * total length. `how`: segmentation of the packet that it was made from.
 */
export function writeFrame(to: DataView, batch: PacketBatch, index: number, how: Segmentation): number {
  const { view, arena } = batch;
  const offset = batch.offsets[index]!; // index < count, also below
  const length = batch.lengths[index]!;
  if (isSuperPacket(view, offset, how)) writeSegmentation(to, view, offset, how);
  else for (let at = 0; at < VNET_BYTES; at += 2) to.setUint16(at, 0);
  to.setUint16(HEAD_BYTES - 2, view.getUint8(offset) >>> 4 === 4 ? 0x0800 : 0x86dd);
  if (length > LOOP_BYTES) new Uint8Array(to.buffer).set(arena.subarray(offset, offset + length), HEAD_BYTES);
  else for (let at = 0; at < length; at++) to.setUint8(HEAD_BYTES + at, view.getUint8(offset + at));
  return HEAD_BYTES + length;
}

/** Writes the header to `view`, and the sum of the pseudo header into the super-packet at `offset` of `packets`. */
function writeSegmentation(view: DataView, packets: DataView, offset: number, how: Segmentation): void {
  const protocol = how.kind === DATAGRAMS ? UDP : TCP;
  const isIpv4 = packets.getUint8(offset) >>> 4 === 4;
  const ipBytes = isIpv4 ? (packets.getUint8(offset) & 15) * 4 : 40;
  const transport = offset + ipBytes;
  const bytes = isIpv4 ? packets.getUint16(offset + 2) - ipBytes : packets.getUint16(offset + 4);
  const addresses = isIpv4 ? sumWords(packets, offset + 12, 8) : sumWords(packets, offset + 8, 32);
  packets.setUint16(transport + CHECKSUM_AT[protocol], foldSum(addresses + protocol + bytes));
  const headerBytes = protocol === UDP ? UDP_HEADER_BYTES : (packets.getUint8(transport + 12) >>> 4) * 4;
  view.setUint8(0, NEEDS_CHECKSUM);
  view.setUint8(1, how.kind);
  view.setUint16(2, ETHERNET_BYTES + ipBytes + headerBytes, true);
  view.setUint16(4, how.segmentBytes, true);
  view.setUint16(6, ETHERNET_BYTES + ipBytes, true);
  view.setUint16(8, CHECKSUM_AT[protocol], true);
}

/** Protocol of the packet. IPv6 extension headers are ignored, because no super-packet of ours has them. */
const protocolOf = (view: DataView, offset: number): number =>
  view.getUint8(offset + (view.getUint8(offset) >>> 4 === 4 ? 9 : 6));
