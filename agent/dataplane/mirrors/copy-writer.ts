/**
 * Writes copies of a backend's packets in VXLAN, for another backend:
 *
 *     outer header, if the target has another host | IP | UDP | VXLAN | Ethernet | packet
 *
 * A copy that does not fit the network leaves in IP fragments, which the target's kernel joins.
 */
import { type PacketBatch, WIRE_LINK } from "../../../lib/dataplane/packet-batch.js";
import { isIpv4Words } from "../../../lib/packet/address-words.js";
import { checksum, foldSum, sumWords } from "../../../lib/packet/checksum.js";
import { OUTER_TTL } from "../../../lib/packet/ip-in-ip.js";
import {
  FLAG_MORE_FRAGMENTS,
  IPV4_CHECKSUM,
  IPV4_DESTINATION,
  IPV4_FRAGMENT,
  IPV4_HEADER_BYTES,
  IPV4_ID,
  IPV4_SOURCE,
  IPV4_TOTAL_LENGTH,
  IPV4_TTL,
  PROTOCOL_UDP,
} from "../../../lib/packet/ipv4.js";
import {
  FRAGMENT_HEADER_BYTES,
  IPV6_DESTINATION,
  IPV6_HEADER_BYTES,
  IPV6_HOP_LIMIT,
  IPV6_NEXT_HEADER,
  IPV6_PAYLOAD_LENGTH,
  IPV6_SOURCE,
  NEXT_FRAGMENT,
} from "../../../lib/packet/ipv6.js";
import { overheadBytes, type TunnelFormat, TunnelWriter } from "../../../lib/packet/tunnel.js";
import { UDP_CHECKSUM } from "../../../lib/packet/udp.js";
import { VXLAN_PACKET_AT, type VxlanFrame, writeVxlan } from "../../../lib/packet/vxlan.js";

/** Longest packet that fits a datagram, whose length has 16 bits. */
const LONGEST_BYTES = 65_535 - IPV6_HEADER_BYTES - VXLAN_PACKET_AT;

export interface CopyRoute {
  /** The mirrored backend, as it appears in the frames. */
  readonly backend: Int32Array;
  readonly vni: number;
  readonly sourcePort: number;
  /** Address of this host towards its backends, in the family of `target`. */
  readonly source: Int32Array;
  readonly target: Int32Array;
  /** Link of the target if it is a backend of this host. */
  readonly link: number;
  /** Addresses of the outer header, of one family. Null: the target is a backend of this host. */
  readonly tunnel: { readonly source: Int32Array; readonly destination: Int32Array } | null;
  /** Maximum length of a packet in the network, outer header included. */
  readonly mtuBytes: number;
  /** Returns the format in which this host sends tunnel packets at the moment. */
  readonly format: () => TunnelFormat;
  /** Maximum number of bytes copied of a packet. */
  readonly packetBytes: number;
}

export const isFamily4 = (words: Int32Array): boolean => isIpv4Words(words[0]!, words[1]!, words[2]!); // length is 4

export class CopyWriter {
  readonly #route: CopyRoute;
  readonly #isIpv4: boolean;
  readonly #hasIpv6Tunnel: boolean;
  readonly #tunnel = new TunnelWriter();
  readonly #toBackend: VxlanFrame;
  readonly #fromBackend: VxlanFrame;
  /** Number of fragmented datagrams. */
  #fragmented = 0;
  /** IP identification of the last fragmented datagram. */
  #id = 0;

  constructor(route: CopyRoute) {
    this.#route = route;
    this.#isIpv4 = isFamily4(route.target);
    this.#hasIpv6Tunnel = !isFamily4(route.tunnel?.destination ?? route.target);
    this.#toBackend = { ...route, isToBackend: true };
    this.#fromBackend = { ...route, isToBackend: false };
  }

  /** Appends a copy of packet `index` of `from`. Returns false if `out` has no room for all of it. */
  write(from: PacketBatch, index: number, isToBackend: boolean, out: PacketBatch): boolean {
    const offset = from.offsets[index]!; // index < count, also below
    const length = Math.min(from.lengths[index]!, this.#route.packetBytes, LONGEST_BYTES);
    const totalBytes = VXLAN_PACKET_AT + length;
    const { format } = this.#tunnel.set(this.#route.format(), this.#isIpv4 ? 4 : 6, 0, this.#route.sourcePort);
    const outerBytes = overheadBytes(format, this.#hasIpv6Tunnel);
    // The interface of a local target may have an MTU as small as the tunnel's.
    const roomBytes = this.#route.mtuBytes - outerBytes - (this.#isIpv4 ? IPV4_HEADER_BYTES : IPV6_HEADER_BYTES);
    const isWhole = totalBytes <= roomBytes;
    const extraBytes = isWhole || this.#isIpv4 ? 0 : FRAGMENT_HEADER_BYTES;
    const eachBytes = isWhole ? totalBytes : (roomBytes - extraBytes) & ~7;
    if (!isWhole) this.#id = this.#nextId();
    const first = out.count;
    const usedBytes = out.usedBytes;
    for (let start = 0; start < totalBytes; start += eachBytes) {
      const bytes = Math.min(eachBytes, totalBytes - start);
      const at = this.#reserve(out, outerBytes, bytes + extraBytes);
      if (at < 0) {
        out.count = first; // an incomplete copy is useless
        out.usedBytes = usedBytes;
        return false;
      }
      this.#writeIp(out.view, at, bytes, { start, isLast: start + bytes === totalBytes, isWhole });
      const data = at + (this.#isIpv4 ? IPV4_HEADER_BYTES : IPV6_HEADER_BYTES) + extraBytes;
      if (start > 0) {
        out.copyIn(from, offset + start - VXLAN_PACKET_AT, data, bytes);
        continue;
      }
      const isIpv6Packet = from.view.getUint8(offset) >>> 4 === 6;
      writeVxlan(out.view, data, length, isIpv6Packet, isToBackend ? this.#toBackend : this.#fromBackend);
      out.copyIn(from, offset, data + VXLAN_PACKET_AT, bytes - VXLAN_PACKET_AT);
      if (!this.#isIpv4) this.#writeChecksum(out.view, data, from.view, offset, length);
    }
    return true;
  }

  /**
   * Returns the next IP identification. Copies of several backends reach a target with one source address, so their ids
   * must differ. IPv6: each backend has its own range. IPv4: each has its own stride, so collisions are rare.
   */
  #nextId(): number {
    const { sourcePort } = this.#route;
    this.#fragmented++;
    return this.#isIpv4
      ? Math.imul(this.#fragmented, 2 * sourcePort + 1) & 0xffff
      : (sourcePort << 16) | (this.#fragmented & 0xffff);
  }

  /** Reserves room for an IP packet behind its outer header, which is written here. Returns its offset, or -1. */
  #reserve(out: PacketBatch, outerBytes: number, dataBytes: number): number {
    const { link, tunnel } = this.#route;
    const innerBytes = (this.#isIpv4 ? IPV4_HEADER_BYTES : IPV6_HEADER_BYTES) + dataBytes;
    if (tunnel === null) return out.reserve(innerBytes, link);
    const at = out.reserve(outerBytes + innerBytes, WIRE_LINK);
    if (at < 0) return at;
    this.#tunnel.write(out.view, at, tunnel.source, tunnel.destination, innerBytes);
    return at + outerBytes;
  }

  #writeIp(
    view: DataView,
    at: number,
    bytes: number,
    { start, isLast, isWhole }: { readonly start: number; readonly isLast: boolean; readonly isWhole: boolean },
  ): void {
    const { source, target } = this.#route;
    if (this.#isIpv4) {
      view.setUint16(at, 0x4500);
      view.setUint16(at + IPV4_TOTAL_LENGTH, IPV4_HEADER_BYTES + bytes);
      view.setUint16(at + IPV4_ID, isWhole ? 0 : this.#id);
      view.setUint16(at + IPV4_FRAGMENT, (start >>> 3) | (isLast ? 0 : FLAG_MORE_FRAGMENTS));
      view.setUint16(at + IPV4_TTL, (OUTER_TTL << 8) | PROTOCOL_UDP);
      view.setUint16(at + IPV4_CHECKSUM, 0);
      view.setInt32(at + IPV4_SOURCE, source[3]!); // an address has four words, also below
      view.setInt32(at + IPV4_DESTINATION, target[3]!);
      view.setUint16(at + IPV4_CHECKSUM, checksum(view, at, IPV4_HEADER_BYTES));
      return;
    }
    view.setUint32(at, 0x6000_0000);
    view.setUint16(at + IPV6_PAYLOAD_LENGTH, bytes + (isWhole ? 0 : FRAGMENT_HEADER_BYTES));
    view.setUint8(at + IPV6_NEXT_HEADER, isWhole ? PROTOCOL_UDP : NEXT_FRAGMENT);
    view.setUint8(at + IPV6_HOP_LIMIT, OUTER_TTL);
    for (let word = 0; word < 4; word++) {
      view.setInt32(at + IPV6_SOURCE + word * 4, source[word]!);
      view.setInt32(at + IPV6_DESTINATION + word * 4, target[word]!);
    }
    if (isWhole) return;
    view.setUint16(at + IPV6_HEADER_BYTES, PROTOCOL_UDP << 8);
    view.setUint16(at + IPV6_HEADER_BYTES + 2, start | (isLast ? 0 : 1)); // `start` is a multiple of 8
    view.setUint32(at + IPV6_HEADER_BYTES + 4, this.#id >>> 0);
  }

  /** Writes the UDP checksum, which IPv6 requires. It sums the original packet, as the copy may be fragmented. */
  #writeChecksum(view: DataView, at: number, packets: DataView, offset: number, length: number): void {
    const { source, target } = this.#route;
    let sum = PROTOCOL_UDP + VXLAN_PACKET_AT + length + sumWords(view, at, VXLAN_PACKET_AT);
    for (const word of [...source, ...target]) sum += (word >>> 16) + (word & 0xffff);
    const folded = ~foldSum(sum + foldSum(sumWords(packets, offset, length))) & 0xffff;
    view.setUint16(at + UDP_CHECKSUM, folded === 0 ? 0xffff : folded);
  }
}
