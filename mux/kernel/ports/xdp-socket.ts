/**
 * AF_XDP: packets of one queue of a network interface, in memory that the kernel and this process share, with four
 * rings of descriptors. Receiving needs no system call, and sending needs one per 32 packets.
 *
 *     free frames     --fill-->  kernel  --rx-->          received frames
 *     frames to send  --tx-->    kernel  --completion-->  free frames
 */
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { ETHERNET_BYTES, type FrameMemory } from "./frame-memory.js";
import { type PortLosses, writeEthernet } from "./mux-port.js";
import {
  bind,
  checked,
  close,
  getsockopt,
  ifNameToIndex,
  mapMemory,
  MSG_DONTWAIT,
  sendto,
  setsockopt,
  socket,
  SystemError,
  type SharedMemory,
} from "../../../lib/linux/system.js";

// linux/if_xdp.h
const AF_XDP = 44;
const SOCK_RAW = 3;
const SOL_XDP = 283;
const XDP_MMAP_OFFSETS = 1;
const XDP_RX_RING = 2;
const XDP_TX_RING = 3;
const XDP_UMEM_REG = 4;
const XDP_UMEM_FILL_RING = 5;
const XDP_UMEM_COMPLETION_RING = 6;
const XDP_STATISTICS = 7;
const PGOFF_RX = 0n;
const PGOFF_TX = 0x80000000n;
const PGOFF_FILL = 0x100000000n;
const PGOFF_COMPLETION = 0x180000000n;
const XDP_SHARED_UMEM = 1 << 0;
const XDP_COPY = 1 << 1;
const XDP_USE_NEED_WAKEUP = 1 << 3;
const NEED_WAKEUP = 1;

/** Number of packets that one system call sends in copy mode. */
const SENT_PER_CALL = 32;

/** Time in ms after which packets that the network card had no room for are sent. */
const SEND_AGAIN_MS = 5;

export interface XdpSocketOptions {
  readonly interface: string;
  readonly queue: number;
  /** Maximum number of received packets that have not been read, and of packets to send; a power of two. */
  readonly ringEntries: number;
  readonly frames: FrameMemory;
}

class Ring {
  readonly memory: SharedMemory;
  readonly words: Int32Array;
  readonly producerAt: number;
  readonly consumerAt: number;
  readonly flagsAt: number;
  /** Index of the first word of the descriptors. */
  readonly entriesAt: number;
  readonly mask: number;
  /** Position of this process in the ring. */
  own = 0;

  constructor(fd: number, page: bigint, offsets: BigUint64Array, at: number, entries: number, entryWords: number) {
    const descriptors = Number(offsets[at + 2]);
    this.memory = mapMemory(descriptors + entries * entryWords * 4, fd, page);
    this.words = new Int32Array(this.memory.bytes);
    this.producerAt = Number(offsets[at]) >> 2;
    this.consumerAt = Number(offsets[at + 1]) >> 2;
    this.flagsAt = Number(offsets[at + 3]) >> 2;
    this.entriesAt = descriptors >> 2;
    this.mask = entries - 1;
  }
}

export class XdpSocket {
  readonly fd: number;
  readonly #frames: FrameMemory;
  readonly #view: DataView;
  readonly #rings: Ring[] = [];
  readonly #rx: Ring;
  readonly #tx: Ring;
  readonly #fill: Ring;
  readonly #completion: Ring;
  /** Number of received frames that a batch refers to. */
  #held = 0;
  #txRingFull = 0;
  #again: NodeJS.Timeout | null = null;

  constructor({ interface: name, queue, ringEntries: entries, frames }: XdpSocketOptions) {
    this.#frames = frames;
    this.#view = new DataView(frames.memory.bytes);
    this.fd = checked("socket AF_XDP", socket(AF_XDP, SOCK_RAW, 0));
    try {
      const isOwner = frames.ownerFd < 0;
      if (isOwner) {
        const registration = new DataView(new ArrayBuffer(32)); // struct xdp_umem_reg
        registration.setBigUint64(0, frames.memory.pointer, true);
        registration.setBigUint64(8, BigInt(frames.bytes), true);
        registration.setUint32(16, frames.frameBytes, true);
        this.#option("XDP_UMEM_REG", XDP_UMEM_REG, registration);
        frames.ownerFd = this.fd;
      }
      const size = new Uint32Array([entries]);
      this.#option("fill ring", XDP_UMEM_FILL_RING, size);
      this.#option("completion ring", XDP_UMEM_COMPLETION_RING, size);
      this.#option("rx ring", XDP_RX_RING, size);
      this.#option("tx ring", XDP_TX_RING, size);
      const offsets = new BigUint64Array(16); // struct xdp_mmap_offsets: producer, consumer, descriptors, flags per ring
      checked("XDP_MMAP_OFFSETS", getsockopt(this.fd, SOL_XDP, XDP_MMAP_OFFSETS, offsets, new Uint32Array([128])));
      const ring = (page: bigint, at: number, entryWords: number): Ring => {
        this.#rings.push(new Ring(this.fd, page, offsets, at, entries, entryWords));
        return this.#rings.at(-1)!;
      };
      this.#rx = ring(PGOFF_RX, 0, 4);
      this.#tx = ring(PGOFF_TX, 4, 4);
      this.#fill = ring(PGOFF_FILL, 8, 2);
      this.#completion = ring(PGOFF_COMPLETION, 12, 2);
      for (let entry = 0; entry < entries; entry++) {
        const frame = frames.take();
        if (frame < 0) throw new Error("not enough frames for the fill ring");
        this.#fill.words[this.#fill.entriesAt + entry * 2] = frame;
      }
      this.#fill.own = entries;
      Atomics.store(this.#fill.words, this.#fill.producerAt, entries);

      const address = new DataView(new ArrayBuffer(16)); // struct sockaddr_xdp
      address.setUint16(0, AF_XDP, true);
      address.setUint16(2, isOwner ? XDP_COPY | XDP_USE_NEED_WAKEUP : XDP_SHARED_UMEM, true);
      address.setUint32(4, ifNameToIndex(name), true);
      address.setUint32(8, queue, true);
      if (!isOwner) address.setUint32(12, frames.ownerFd, true);
      whenFree(() => checked(`bind AF_XDP to queue ${queue} of ${name}`, bind(this.fd, address, 16)));
    } catch (caught) {
      this.close();
      throw caught;
    }
  }

  #option(what: string, name: number, value: ArrayBufferView): void {
    checked(what, setsockopt(this.fd, SOL_XDP, name, value, value.byteLength));
  }

  /**
   * Adds received packets to the batch, without their Ethernet headers, and returns their number. They stay in their
   * frames until `release`.
   */
  receive(batch: PacketBatch, link: number): number {
    const { words, entriesAt, mask, producerAt, own } = this.#rx;
    const waiting = (Atomics.load(words, producerAt) - own) | 0;
    const count = Math.min(waiting, batch.freePackets);
    for (let index = 0; index < count; index++) {
      const entry = entriesAt + ((own + index) & mask) * 4; // address in two words, length, options
      batch.refer(words[entry]! + ETHERNET_BYTES, words[entry + 2]! - ETHERNET_BYTES, link);
    }
    this.#held = count;
    return count;
  }

  /** Returns the frames of all received packets to the kernel. Nothing may refer to them any more. */
  release(): void {
    const rx = this.#rx;
    const fill = this.#fill;
    const count = this.#held;
    for (let index = 0; index < count; index++) {
      const frame = rx.words[rx.entriesAt + ((rx.own + index) & rx.mask) * 4]! & -this.#frames.frameBytes;
      fill.words[fill.entriesAt + ((fill.own + index) & fill.mask) * 2] = frame;
    }
    this.#held = 0;
    rx.own = (rx.own + count) | 0;
    fill.own = (fill.own + count) | 0;
    Atomics.store(fill.words, fill.producerAt, fill.own); // there is room for as many frames as were received
    Atomics.store(rx.words, rx.consumerAt, rx.own);
  }

  /**
   * Sends a packet in a frame with room for an Ethernet header before it. The frame then belongs to the kernel. If the
   * ring is full, the packet is dropped and the frame is free. The header's addresses are at `at` of `addresses`.
   */
  send(offset: number, length: number, addresses: DataView, at: number): void {
    const tx = this.#tx;
    if (((tx.own - Atomics.load(tx.words, tx.consumerAt)) | 0) > tx.mask) {
      this.#txRingFull++;
      this.#frames.give(offset);
      return;
    }
    const view = this.#view;
    const start = offset - ETHERNET_BYTES;
    writeEthernet(view, start, addresses, at, view.getUint8(offset) >>> 4 === 4);
    const entry = tx.entriesAt + (tx.own & tx.mask) * 4;
    tx.words[entry] = start;
    tx.words[entry + 2] = length + ETHERNET_BYTES;
    tx.own = (tx.own + 1) | 0;
  }

  /** Makes the kernel send all queued packets now. */
  flush(): void {
    const tx = this.#tx;
    const waiting = (tx.own - Atomics.load(tx.words, tx.consumerAt)) | 0;
    if (waiting === 0) return;
    Atomics.store(tx.words, tx.producerAt, tx.own);
    if ((Atomics.load(tx.words, tx.flagsAt) & NEED_WAKEUP) !== 0) {
      for (let calls = Math.ceil(waiting / SENT_PER_CALL); calls > 0; calls--)
        sendto(this.fd, null, 0, MSG_DONTWAIT, null, 0);
      // The queue of the network card was full if packets are left in the ring.
      if (Atomics.load(tx.words, tx.consumerAt) !== tx.own)
        this.#again ??= setTimeout(() => {
          this.#again = null;
          this.flush();
        }, SEND_AGAIN_MS);
    }
    this.#reclaim();
  }

  #reclaim(): void {
    const completion = this.#completion;
    const producer = Atomics.load(completion.words, completion.producerAt);
    for (; completion.own !== producer; completion.own = (completion.own + 1) | 0)
      this.#frames.give(completion.words[completion.entriesAt + (completion.own & completion.mask) * 2]!);
    Atomics.store(completion.words, completion.consumerAt, producer);
  }

  statistics(): PortLosses {
    const counts = new BigUint64Array(6);
    checked("XDP_STATISTICS", getsockopt(this.fd, SOL_XDP, XDP_STATISTICS, counts, new Uint32Array([48])));
    return {
      rxDropped: Number(counts[0]),
      rxRingFull: Number(counts[3]),
      fillRingEmpty: Number(counts[4]),
      txRingFull: this.#txRingFull,
    };
  }

  close(): void {
    if (this.#again !== null) clearTimeout(this.#again);
    close(this.fd);
    for (const { memory } of this.#rings) memory.free();
  }
}

/** Time in ms after the end of a process in which the kernel may still occupy its queues. */
const FREE_MS = 1_000;
const RETRY_MS = 20;

/** Repeats `open` while it fails with EBUSY, for up to `FREE_MS`. */
function whenFree(open: () => void): void {
  for (let leftMs = FREE_MS; ; leftMs -= RETRY_MS) {
    try {
      open();
      return;
    } catch (caught) {
      if (!(caught instanceof SystemError) || caught.code !== "EBUSY" || leftMs <= 0) throw caught;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, RETRY_MS);
    }
  }
}
