/**
 * AF_PACKET socket with rings of frames in shared memory (TPACKET_V2). Works with every interface and kernel. TCP
 * segments arrive as their sender created them: up to 64 KiB long, with an unfinished checksum. They leave unchanged,
 * and the last network card on their path, or the kernel, splits them.
 *
 *     up to 2 KiB    by the rings: no system call to read, one to send a batch
 *     longer         ring entry marked "copied", and the packet itself by one system call
 *
 * Packets leave through the interface's qdisc. Only on that way does the kernel do the work of offloads that the card
 * lacks. The kernel sees every packet too: a tc program drops what is not its business (`host.bpf.c`).
 */
import type { PacketBatch } from "../../dataplane/packet-batch.js";
import { attachSocketProgram } from "../bpf/socket-program.js";
import {
  bind,
  checked,
  close,
  getsockopt,
  mapMemory,
  MSG_DONTWAIT,
  recvfrom,
  sendto,
  setsockopt,
  socket,
  type SharedMemory,
} from "../system.js";
import type { Segmentation } from "./port.js";
import { finishChecksum, isSuperPacket, VNET_BYTES, writeSegmentation } from "./vnet-header.js";

// linux/if_packet.h, linux/virtio_net.h
const AF_PACKET = 17;
const SOCK_RAW = 3;
const ETH_P_ALL = 0x0003;
const SOL_SOCKET = 1;
const SO_RCVBUFFORCE = 33;
const SO_MARK = 36;
const SOL_PACKET = 263;
const PACKET_RX_RING = 5;
const PACKET_STATISTICS = 6;
const PACKET_COPY_THRESH = 7;
const PACKET_VERSION = 10;
const PACKET_TX_RING = 13;
const PACKET_LOSS = 14;
const PACKET_VNET_HDR = 15;
const PACKET_IGNORE_OUTGOING = 23;
const TPACKET_V2 = 1;
const TP_STATUS_USER = 1 << 0;
const TP_STATUS_COPY = 1 << 1;
const TP_STATUS_SEND_REQUEST = 1 << 0;

const FRAME_BYTES = 2_048;
const BLOCK_BYTES = 1 << 18;
const ETHERNET_BYTES = 14;
/** In front of a frame to send: its `tpacket2_hdr`. */
const TX_DATA = 32;
/** Place of `sll_pkttype` in the `sockaddr_ll` behind the `tpacket2_hdr` of a received frame. */
const PACKET_TYPE_AT = 42;
const PACKET_OUTGOING = 4;
/** Time in ms after which packets that the network card had no room for are sent. */
const RETRY_MS = 5;
const LONGEST = VNET_BYTES + ETHERNET_BYTES + 65_535;

export interface PacketSocketOptions {
  /** Index of the interface. */
  readonly interface: number;
  /** Per direction, a multiple of 128. */
  readonly frames: number;
  /** Room for received packets that are too long for a frame. The kernel uses up to twice as much. Default 16 MiB. */
  readonly roomBytes?: number;
  /** Descriptor of a BPF program that says which packets come, or a function that sets a filter of the socket. */
  readonly filter: number | ((fd: number) => void);
  /** Value of `skb->mark` of the packets that are sent. Default: none. */
  readonly mark?: number | undefined;
}

export const NOT_CUT: Segmentation = { kind: 0, segmentBytes: 0 };

export class PacketSocket {
  readonly fd: number;
  /** Has no rings: for what does not fit a frame. */
  readonly #longFd: number;
  readonly #long = new Uint8Array(LONGEST);
  readonly #longView = new DataView(this.#long.buffer);
  readonly #memory: SharedMemory;
  readonly #frames: Uint8Array;
  readonly #view: DataView;
  readonly #words: Int32Array;
  readonly #count: number;
  #releaseFilter: (() => void) | null = null;
  #rx = 0;
  #tx = 0;
  #waiting = 0;
  #retry: NodeJS.Timeout | null = null;
  /** Packets that found the tx ring full, or that the kernel did not take. */
  unsent = 0;
  /** Received packets that were too long for a frame, and found no room elsewhere. Segments count one by one. */
  truncated = 0;
  /** True if the packet that was received last left by the interface. Most filters accept only packets that arrive. */
  isOutgoing = false;

  constructor({ interface: index, frames, filter, mark, roomBytes = 16 << 20 }: PacketSocketOptions) {
    this.#count = frames;
    const address = new DataView(new ArrayBuffer(20)); // struct sockaddr_ll
    address.setUint16(0, AF_PACKET, true);
    address.setUint32(4, index, true);
    const one = new Int32Array([1]);
    this.#longFd = checked("socket AF_PACKET", socket(AF_PACKET, SOCK_RAW, 0));
    this.fd = socket(AF_PACKET, SOCK_RAW, 0);
    try {
      checked("socket AF_PACKET", this.fd);
      option(this.#longFd, "PACKET_VNET_HDR", PACKET_VNET_HDR, one);
      checked(`bind AF_PACKET to interface ${index}`, bind(this.#longFd, address, 20));

      option(this.fd, "PACKET_VERSION", PACKET_VERSION, new Int32Array([TPACKET_V2]));
      option(this.fd, "PACKET_VNET_HDR", PACKET_VNET_HDR, one);
      option(this.fd, "PACKET_LOSS", PACKET_LOSS, one); // a frame that cannot be sent is skipped and stops nothing
      option(this.fd, "PACKET_COPY_THRESH", PACKET_COPY_THRESH, one);
      // Our programs accept received packets only. Without this, the kernel clones every packet that leaves by this
      // interface before it asks them.
      if (typeof filter === "number") option(this.fd, "PACKET_IGNORE_OUTGOING", PACKET_IGNORE_OUTGOING, one);
      const request = new Uint32Array([BLOCK_BYTES, (frames * FRAME_BYTES) / BLOCK_BYTES, FRAME_BYTES, frames]);
      option(this.fd, "PACKET_RX_RING", PACKET_RX_RING, request);
      option(this.fd, "PACKET_TX_RING", PACKET_TX_RING, request);
      for (const fd of mark === undefined ? [] : [this.fd, this.#longFd])
        checked("SO_MARK", setsockopt(fd, SOL_SOCKET, SO_MARK, Int32Array.of(mark ?? 0), 4));
      const room = new Int32Array([roomBytes]);
      checked("SO_RCVBUFFORCE", setsockopt(this.fd, SOL_SOCKET, SO_RCVBUFFORCE, room, 4));
      if (typeof filter === "function") filter(this.fd);
      else this.#releaseFilter = attachSocketProgram(this.fd, filter);
      address.setUint16(2, ETH_P_ALL);
      checked(`bind AF_PACKET to interface ${index}`, bind(this.fd, address, 20));
      this.#memory = mapMemory(frames * FRAME_BYTES * 2, this.fd);
    } catch (caught) {
      close(this.fd);
      close(this.#longFd);
      this.#releaseFilter?.();
      throw caught; // an agent tries again every second
    }
    this.#frames = new Uint8Array(this.#memory.bytes);
    this.#view = new DataView(this.#memory.bytes);
    this.#words = new Int32Array(this.#memory.bytes);
  }

  /** As `Port.receive`; packets come without their Ethernet headers. */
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
      if (kind !== 0 && count > 0) break; // the next time, alone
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
    const read = (): number => recvfrom(this.fd, this.#long, LONGEST, MSG_DONTWAIT, null, null);
    if (read() < 0) read(); // the first call only reports that the interface was down
    const start = VNET_BYTES + ETHERNET_BYTES;
    batch.arena.set(this.#long.subarray(start, start + length), at);
  }

  /** Behind the 14 bytes of `header`. `how`: of the packet that it came from. */
  send(batch: PacketBatch, index: number, header: Uint8Array, how: Segmentation): void {
    const offset = batch.offsets[index]!;
    const length = batch.lengths[index]!;
    // Also what is short has no finished checksum.
    const isOfSegments = isSuperPacket(batch.view, offset, how);
    if (isOfSegments || length > FRAME_BYTES - TX_DATA - VNET_BYTES - ETHERNET_BYTES) {
      this.#sendLong(batch, offset, length, header, isOfSegments ? how : NOT_CUT);
      return;
    }
    const frame = (this.#count + this.#tx) * FRAME_BYTES;
    if (Atomics.load(this.#words, frame >> 2) !== 0) {
      this.unsent++;
      return;
    }
    this.#tx = this.#tx + 1 === this.#count ? 0 : this.#tx + 1;
    const start = frame + TX_DATA; // its virtio_net_hdr is zero, and stays so
    const to = start + VNET_BYTES + ETHERNET_BYTES;
    const view = this.#view;
    for (let at = 0; at < ETHERNET_BYTES; at++) view.setUint8(start + VNET_BYTES + at, header[at]!);
    if (length > LOOP_BYTES) this.#frames.set(batch.arena.subarray(offset, offset + length), to);
    else for (let at = 0; at < length; at++) view.setUint8(to + at, batch.view.getUint8(offset + at));
    this.#words[(frame >> 2) + 1] = VNET_BYTES + ETHERNET_BYTES + length;
    Atomics.store(this.#words, frame >> 2, TP_STATUS_SEND_REQUEST);
    this.#waiting++;
  }

  #sendLong(batch: PacketBatch, offset: number, length: number, header: Uint8Array, how: Segmentation): void {
    this.flush(); // what came before goes first
    const view = this.#longView;
    this.#long.fill(0, 0, VNET_BYTES);
    if (how.kind !== 0) writeSegmentation(view, 0, batch.view, offset, how);
    this.#long.set(header, VNET_BYTES);
    this.#long.set(batch.arena.subarray(offset, offset + length), VNET_BYTES + ETHERNET_BYTES);
    if (sendto(this.#longFd, this.#long, VNET_BYTES + ETHERNET_BYTES + length, MSG_DONTWAIT, null, 0) < 0)
      this.unsent++;
  }

  flush(): void {
    if (this.#waiting === 0) return;
    this.#waiting = 0;
    if (sendto(this.fd, null, 0, MSG_DONTWAIT, null, 0) >= 0) return;
    // The queue of the network card is full. The rest stays in the ring until the next call.
    this.#waiting = 1;
    this.#retry ??= setTimeout(() => {
      this.#retry = null;
      this.flush();
    }, RETRY_MS);
  }

  /** Packets of the kernel, and those of them that found the ring full, since the last call. */
  statistics(): { readonly packets: number; readonly drops: number } {
    const counts = new Uint32Array(2);
    checked("PACKET_STATISTICS", getsockopt(this.fd, SOL_PACKET, PACKET_STATISTICS, counts, new Uint32Array([8])));
    return { packets: counts[0]!, drops: counts[1]! };
  }

  /** Replaces the BPF program that says which packets come. */
  set filter(program: number) {
    const release = this.#releaseFilter;
    this.#releaseFilter = attachSocketProgram(this.fd, program);
    release?.();
  }

  close(): void {
    if (this.#retry !== null) clearTimeout(this.#retry);
    close(this.fd);
    close(this.#longFd);
    this.#releaseFilter?.();
    this.#memory.free();
  }
}

/** Number of segments of a super-packet with this `virtio_net_hdr`. */
function segmentsIn(view: DataView, at: number, frameBytes: number): number {
  const [headerBytes, segmentBytes] = [view.getUint16(at + 2, true), view.getUint16(at + 4, true)];
  return Math.max(1, Math.ceil((frameBytes - headerBytes) / Math.max(1, segmentBytes)));
}

/** Up to this length a loop is faster than a view object. */
const LOOP_BYTES = 128;

function copy(batch: PacketBatch, at: number, from: Uint8Array, view: DataView, offset: number, length: number): void {
  if (length > LOOP_BYTES) batch.arena.set(from.subarray(offset, offset + length), at);
  else for (let byte = 0; byte < length; byte++) batch.view.setUint8(at + byte, view.getUint8(offset + byte));
}

function option(fd: number, what: string, name: number, value: ArrayBufferView): void {
  checked(what, setsockopt(fd, SOL_PACKET, name, value, value.byteLength));
}
