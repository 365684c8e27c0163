/**
 * AF_PACKET socket that receives copies of an interface's packets in a ring of frames (TPACKET_V2). TCP segments arrive
 * as their sender created them: up to 64 KiB long, with an unfinished checksum.
 *
 *     up to 2 KiB    by the ring, without a system call
 *     longer         ring entry marked "copied", and the packet itself by one system call
 */
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import type { Segmentation } from "../../../lib/linux/ports/port.js";
import { ETHERNET_BYTES, finishChecksum, FRAME_BYTES_MAX, VNET_BYTES } from "../../../lib/linux/ports/vnet-header.js";
import {
  bind,
  checked,
  close,
  getsockopt,
  mapMemory,
  MSG_DONTWAIT,
  recvfrom,
  setsockopt,
  socket,
  type SharedMemory,
} from "../../../lib/linux/system.js";

// linux/if_packet.h, linux/virtio_net.h
const AF_PACKET = 17;
const SOCK_RAW = 3;
const ETH_P_ALL = 0x0003;
const SOL_SOCKET = 1;
const SO_RCVBUFFORCE = 33;
const SOL_PACKET = 263;
const PACKET_RX_RING = 5;
const PACKET_STATISTICS = 6;
const PACKET_COPY_THRESH = 7;
const PACKET_VERSION = 10;
const PACKET_VNET_HDR = 15;
const TPACKET_V2 = 1;
const TP_STATUS_USER = 1 << 0;
const TP_STATUS_COPY = 1 << 1;

const FRAME_BYTES = 2_048;
const BLOCK_BYTES = 1 << 18;
/** Offset of `sll_pkttype` in a received frame, in the `sockaddr_ll` behind the `tpacket2_hdr`. */
const PACKET_TYPE_AT = 42;
const PACKET_OUTGOING = 4;

export interface PacketSocketOptions {
  /** Index of the interface. */
  readonly interface: number;
  /** Number of frames in the ring, a multiple of 128. */
  readonly frames: number;
  /** Room for packets that are too long for a frame. The kernel uses up to twice as much. */
  readonly roomBytes: number;
  /** Sets a filter of the socket. */
  readonly filter: (fd: number) => void;
}

export class PacketSocket {
  readonly fd = checked("socket AF_PACKET", socket(AF_PACKET, SOCK_RAW, 0));
  readonly #long = new Uint8Array(FRAME_BYTES_MAX);
  readonly #memory: SharedMemory;
  readonly #frames: Uint8Array;
  readonly #view: DataView;
  readonly #words: Int32Array;
  readonly #count: number;
  #rx = 0;
  /** Packets lost because they fit neither a frame nor the socket buffer. Each segment of a super-packet counts. */
  truncated = 0;
  /** True if the packet that was received last left by the interface. */
  isOutgoing = false;

  constructor({ interface: index, frames, filter, roomBytes }: PacketSocketOptions) {
    this.#count = frames;
    const address = new DataView(new ArrayBuffer(20)); // struct sockaddr_ll
    address.setUint16(0, AF_PACKET, true);
    address.setUint16(2, ETH_P_ALL);
    address.setUint32(4, index, true);
    const one = Int32Array.of(1);
    try {
      option(this.fd, "PACKET_VERSION", PACKET_VERSION, Int32Array.of(TPACKET_V2));
      option(this.fd, "PACKET_VNET_HDR", PACKET_VNET_HDR, one);
      option(this.fd, "PACKET_COPY_THRESH", PACKET_COPY_THRESH, one);
      const request = Uint32Array.of(BLOCK_BYTES, (frames * FRAME_BYTES) / BLOCK_BYTES, FRAME_BYTES, frames);
      option(this.fd, "PACKET_RX_RING", PACKET_RX_RING, request);
      checked("SO_RCVBUFFORCE", setsockopt(this.fd, SOL_SOCKET, SO_RCVBUFFORCE, Int32Array.of(roomBytes), 4));
      filter(this.fd);
      checked(`bind AF_PACKET to interface ${index}`, bind(this.fd, address, 20));
      this.#memory = mapMemory(frames * FRAME_BYTES, this.fd);
    } catch (caught) {
      close(this.fd);
      throw caught;
    }
    this.#frames = new Uint8Array(this.#memory.bytes);
    this.#view = new DataView(this.#memory.bytes);
    this.#words = new Int32Array(this.#memory.bytes);
  }

  /**
   * Appends packets with finished checksums to the batch, and returns their number. A super-packet comes alone, with an
   * unfinished checksum, and `how` then describes how to cut it.
   */
  receive(batch: PacketBatch, link: number, how: Segmentation): number {
    const words = this.#words;
    const view = this.#view;
    how.kind = 0;
    let count = 0;
    while (batch.freePackets > 0) {
      const frame = this.#rx * FRAME_BYTES;
      const status = Atomics.load(words, frame >> 2);
      if ((status & TP_STATUS_USER) === 0) break;
      const start = frame + view.getUint16(frame + 12, true);
      const kind = view.getUint8(start - VNET_BYTES + 1);
      if (kind !== 0 && count > 0) break; // a super-packet comes alone, in the next call
      const length = words[(frame + 4) >> 2]! - ETHERNET_BYTES;
      const isCopied = (status & TP_STATUS_COPY) !== 0;
      const isWhole = isCopied || words[(frame + 8) >> 2] === words[(frame + 4) >> 2];
      if (isWhole) {
        const at = batch.reserve(length, link);
        if (at < 0) break;
        if (isCopied) this.#receiveLong(batch, at, length);
        else copy(batch, at, this.#frames, view, start + ETHERNET_BYTES, length);
        if (kind === 0) finishChecksum(view, start - VNET_BYTES, batch.view, at, at + length);
        else {
          how.kind = kind;
          how.segmentBytes = view.getUint16(start - VNET_BYTES + 4, true);
        }
        count++;
      } else this.truncated += kind === 0 ? 1 : segmentsIn(view, start - VNET_BYTES, length + ETHERNET_BYTES);
      this.isOutgoing = view.getUint8(frame + PACKET_TYPE_AT) === PACKET_OUTGOING;
      Atomics.store(words, frame >> 2, 0);
      this.#rx = this.#rx + 1 === this.#count ? 0 : this.#rx + 1;
      if (how.kind !== 0) break;
    }
    return count;
  }

  #receiveLong(batch: PacketBatch, at: number, length: number): void {
    const read = (): number => recvfrom(this.fd, this.#long, FRAME_BYTES_MAX, MSG_DONTWAIT, null, null);
    if (read() < 0) read(); // retry: a read fails once to report that the interface was down
    const start = VNET_BYTES + ETHERNET_BYTES;
    batch.arena.set(this.#long.subarray(start, start + length), at);
  }

  /** Returns the number of packets that the socket got since the last call, and how many found the ring full. */
  statistics(): { readonly packets: number; readonly drops: number } {
    const counts = new Uint32Array(2);
    checked("PACKET_STATISTICS", getsockopt(this.fd, SOL_PACKET, PACKET_STATISTICS, counts, new Uint32Array([8])));
    return { packets: counts[0]!, drops: counts[1]! };
  }

  close(): void {
    close(this.fd);
    this.#memory.free();
  }
}

/** Number of segments of a super-packet with this `virtio_net_hdr`. */
function segmentsIn(view: DataView, at: number, frameBytes: number): number {
  const [headerBytes, segmentBytes] = [view.getUint16(at + 2, true), view.getUint16(at + 4, true)];
  return Math.max(1, Math.ceil((frameBytes - headerBytes) / Math.max(1, segmentBytes)));
}

/** Length in bytes up to which a loop copies faster than `subarray` and `set`. */
const LOOP_BYTES = 128;

function copy(batch: PacketBatch, at: number, from: Uint8Array, view: DataView, offset: number, length: number): void {
  if (length > LOOP_BYTES) batch.arena.set(from.subarray(offset, offset + length), at);
  else for (let byte = 0; byte < length; byte++) batch.view.setUint8(at + byte, view.getUint8(offset + byte));
}

function option(fd: number, what: string, name: number, value: ArrayBufferView): void {
  checked(what, setsockopt(fd, SOL_PACKET, name, value, value.byteLength));
}
