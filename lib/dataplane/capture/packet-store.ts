/**
 * [pure] Captured packets of one capture, in blocks of memory:
 *
 *     | packets 0..210 | packets 211..390 | packets 391.. , free |
 *
 * A full store refuses packets, or as a ring discards its oldest block. With `aroundMs` only packets close to a marked
 * event are kept: others are discarded after that time.
 */
import type { CapturePoint } from "./points.js";

/** Size of a block. A longer packet has a block of its own. */
const BLOCK_BYTES = 65_536;
/** Size of the header of a stored packet: time, original length, stored length, capture point, drop reason. */
const RECORD_BYTES = 16;

export interface StoredPacket {
  readonly timeMs: number;
  readonly point: CapturePoint;
  /** Index in `DROP_REASONS`; -1: the packet was not dropped here. */
  readonly drop: number;
  /** Length of the packet; `bytes` may have only its beginning. */
  readonly originalBytes: number;
  /** A view of the store, valid until the next packet is added. */
  readonly bytes: Uint8Array;
}

interface Block {
  readonly view: DataView;
  /** Number of the first packet since the start of the capture. */
  readonly first: number;
  usedBytes: number;
  count: number;
  lastMs: number;
  /** Flows with packets in the block, see `flowNumber`. */
  readonly flows: Set<number>;
}

export interface PacketStoreOptions {
  readonly bytesMax: number;
  readonly isRing: boolean;
  /** Time in ms before and after an event in which packets are kept; null: all packets are kept. */
  readonly aroundMs: number | null;
}

export interface PacketPage {
  readonly packets: readonly StoredPacket[];
  /** Number of the packet after the last one. */
  readonly next: number;
}

export class PacketStore {
  readonly #options: PacketStoreOptions;
  readonly #blocks: Block[] = [];
  /** Times in ms around events, in order and without overlaps. */
  readonly #windows: { readonly fromMs: number; toMs: number }[] = [];
  #usedBytes = 0;
  #added = 0;

  constructor(options: PacketStoreOptions) {
    this.#options = options;
  }

  /** Memory in use. */
  get usedBytes(): number {
    return this.#usedBytes;
  }

  /** Number of packets added since the start. */
  get end(): number {
    return this.#added;
  }

  /** Adds a packet of a flow, of which `length` bytes are kept. Returns false if the store is full. */
  add(packet: Omit<StoredPacket, "bytes">, arena: Uint8Array, offset: number, length: number, flow = 0): boolean {
    const block = this.#room(RECORD_BYTES + length);
    if (block === null) return false;
    const { view, usedBytes: at } = block;
    view.setFloat64(at, packet.timeMs);
    view.setUint16(at + 8, packet.originalBytes);
    view.setUint16(at + 10, length);
    view.setUint8(at + 12, packet.point);
    view.setInt16(at + 13, packet.drop);
    new Uint8Array(view.buffer, at + RECORD_BYTES, length).set(arena.subarray(offset, offset + length));
    block.usedBytes += RECORD_BYTES + length;
    block.count++;
    block.flows.add(flow);
    block.lastMs = packet.timeMs;
    this.#added++;
    return true;
  }

  /** True if the store has a packet of this flow. It checks whole blocks, so `read` may still skip that packet. */
  hasFlow(flow: number): boolean {
    return this.#blocks.some((block) => block.flows.has(flow) && this.#hasWanted(block));
  }

  /** Marks an event: packets within `aroundMs` of this time are kept. */
  mark(timeMs: number): void {
    const { aroundMs } = this.#options;
    if (aroundMs === null) return;
    const last = this.#windows.at(-1);
    if (last !== undefined && timeMs - aroundMs <= last.toMs) last.toMs = Math.max(last.toMs, timeMs + aroundMs);
    else this.#windows.push({ fromMs: timeMs - aroundMs, toMs: timeMs + aroundMs });
  }

  /** Discards packets that can no longer be close to an event. Call it every few seconds. */
  tick(nowMs: number): void {
    const { aroundMs } = this.#options;
    if (aroundMs === null) return;
    // The newest block stays, because further packets are added to it.
    for (let at = 0; at < this.#blocks.length - 1; at++) {
      const block = this.#blocks[at]!; // in range
      if (block.lastMs >= nowMs - aroundMs) return;
      if (!this.#hasWanted(block)) this.#discard(at--);
    }
  }

  /** Reads packets from number `from` on, until they have `bytesMax` bytes. The oldest ones may be gone. */
  read(from: number, bytesMax: number): PacketPage {
    const packets: StoredPacket[] = [];
    let next = from;
    let bytes = 0;
    for (const { view, first, count } of this.#blocks) {
      if (first + count <= next) continue;
      let at = 0;
      for (let number = first; number < first + count; number++) {
        const packet = packetAt(view, at);
        at += RECORD_BYTES + packet.bytes.length;
        if (number < next) continue;
        if (bytes >= bytesMax) return { packets, next: number };
        next = number + 1;
        if (!this.#isWanted(packet.timeMs)) continue;
        packets.push(packet);
        bytes += RECORD_BYTES + packet.bytes.length;
      }
    }
    return { packets, next: this.#added };
  }

  #hasWanted({ view, lastMs }: Block): boolean {
    if (this.#options.aroundMs === null) return true;
    const firstMs = view.getFloat64(0);
    return this.#windows.some(({ fromMs, toMs }) => fromMs <= lastMs && toMs >= firstMs);
  }

  #isWanted(timeMs: number): boolean {
    if (this.#options.aroundMs === null) return true;
    return this.#windows.some(({ fromMs, toMs }) => timeMs >= fromMs && timeMs <= toMs);
  }

  #room(bytes: number): Block | null {
    const last = this.#blocks.at(-1);
    if (last !== undefined && last.usedBytes + bytes <= last.view.byteLength) return last;
    const blockBytes = Math.max(BLOCK_BYTES, bytes);
    while (this.#usedBytes + blockBytes > this.#options.bytesMax) {
      if (!this.#options.isRing || this.#blocks.length === 0) return null;
      this.#discard(0);
    }
    const view = new DataView(new ArrayBuffer(blockBytes));
    const block = { view, first: this.#added, usedBytes: 0, count: 0, lastMs: 0, flows: new Set<number>() };
    this.#blocks.push(block);
    this.#usedBytes += blockBytes;
    return block;
  }

  #discard(at: number): void {
    const [block] = this.#blocks.splice(at, 1);
    this.#usedBytes -= block?.view.byteLength ?? 0;
    const oldest = this.#blocks[0];
    const oldestMs = oldest === undefined || oldest.count === 0 ? Infinity : oldest.view.getFloat64(0);
    while (this.#windows.length > 1 && this.#windows[0]!.toMs < oldestMs) this.#windows.shift();
  }
}

function packetAt(view: DataView, at: number): StoredPacket {
  return {
    timeMs: view.getFloat64(at),
    originalBytes: view.getUint16(at + 8),
    point: view.getUint8(at + 12) as CapturePoint,
    drop: view.getInt16(at + 13),
    bytes: new Uint8Array(view.buffer, at + RECORD_BYTES, view.getUint16(at + 10)),
  };
}
