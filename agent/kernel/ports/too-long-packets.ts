/** A router's two answers to a packet that is too long for the next link: fragments, or an ICMP error. */
import { PacketBatch, WIRE_LINK } from "../../../lib/dataplane/packet-batch.js";
import { NO_FAULT } from "../../../lib/packet/fault.js";
import { fragmentCount, writeFragment } from "../../../lib/packet/fragment.js";
import {
  ICMPV6_PACKET_TOO_BIG,
  icmpv6ErrorBytes,
  isIcmpError,
  parseIcmp,
  UNREACHABLE_FRAGMENTATION_NEEDED,
  unreachableBytes,
  writeIcmpv6Error,
  writeUnreachable,
} from "../../../lib/packet/icmp.js";
import { createPacketHeader, FLAG_DONT_FRAGMENT } from "../../../lib/packet/ipv4.js";
import { type AddressWords, IPV6_MTU_MIN_BYTES } from "../../../lib/packet/ipv6.js";
import { isIcmp, isLaterFragment, parseIpHeader } from "../../../lib/packet/parse.js";

/** Source addresses of ICMP errors. Null: the server has none, and the packet's destination is used. */
export interface ErrorSources {
  readonly ipv4: AddressWords | null;
  readonly ipv6: AddressWords | null;
}

/** Builds the fragments or the ICMP error for a packet. The result of a method is valid until the next call. */
export class TooLongPackets {
  readonly #header = createPacketHeader();
  /** Room for the longest packet in fragments of 576 bytes. */
  readonly #out = new PacketBatch({ packets: 128, bytes: 1 << 17 });

  /** Returns null if the packet may not be fragmented. */
  fragments(batch: PacketBatch, index: number, mtuBytes: number): PacketBatch | null {
    const header = this.#header;
    const out = this.#out;
    if (!this.#parse(batch, index) || header.family !== 4 || (header.fragment & FLAG_DONT_FRAGMENT) !== 0) return null;
    const count = fragmentCount(header, mtuBytes);
    for (let piece = 0; piece < count; piece++) {
      const at = out.reserve(mtuBytes, WIRE_LINK);
      if (at < 0) return null;
      out.lengths[piece] = writeFragment(batch.view, header, piece, mtuBytes, out.view, at);
    }
    return count === 0 ? null : out;
  }

  /** Returns "too big" to the packet's source (RFC 1191, RFC 8201). Null: such a packet gets no error (RFC 1122). */
  error(batch: PacketBatch, index: number, mtuBytes: number, sources: ErrorSources): PacketBatch | null {
    const header = this.#header;
    const out = this.#out;
    if (!this.#parse(batch, index) || isLaterFragment(header.fragment)) return null;
    if (isIcmp(header) && (parseIcmp(batch.view, header) !== NO_FAULT || isIcmpError(header))) return null;
    const { offset, headerBytes, totalBytes, source0, source1, source2, source3 } = header;
    const { destination0, destination1, destination2, destination3 } = header;
    if (header.family === 4) {
      const ends = { source: sources.ipv4?.[3] ?? destination3, destination: source3 };
      const fields = { ...ends, code: UNREACHABLE_FRAGMENTATION_NEEDED, nextHopMtu: mtuBytes };
      const at = out.reserve(unreachableBytes(headerBytes, totalBytes), WIRE_LINK);
      writeUnreachable(out.arena, at, fields, batch.arena, offset, headerBytes, totalBytes);
      return out;
    }
    if (mtuBytes < IPV6_MTU_MIN_BYTES) return null; // the link carries no IPv6
    const fields = {
      source: sources.ipv6 ?? Int32Array.of(destination0, destination1, destination2, destination3),
      destination: Int32Array.of(source0, source1, source2, source3),
      type: ICMPV6_PACKET_TOO_BIG,
      code: 0,
      parameter: mtuBytes,
    };
    const at = out.reserve(icmpv6ErrorBytes(totalBytes), WIRE_LINK);
    writeIcmpv6Error(out.arena, at, fields, batch.arena, offset, totalBytes);
    return out;
  }

  #parse(batch: PacketBatch, index: number): boolean {
    this.#out.clear();
    return parseIpHeader(batch.view, batch.offsets[index]!, batch.lengths[index]!, this.#header) === NO_FAULT;
  }
}
