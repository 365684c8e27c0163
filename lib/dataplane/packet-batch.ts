/**
 * A batch of packets in one arena. Each packet has an offset, a length, and the link that it came from or goes to. A
 * batch is created once and reused: appending allocates nothing, and clearing is a single store.
 *
 *     arena    | packet 0 | packet 1      | packet 2 | free ...
 *     offsets    0          60              160
 *
 * A link is where a packet enters or leaves a host: `WIRE_LINK` towards routers and MUXes, or the dense id of the DIP
 * whose backend sends or receives it. A MUX has only the wire.
 *
 * If the batch is full, `reserve` returns -1 and the packet is dropped ("output_full").
 */

/** The link to the network. DIP ids start at 1. */
export const WIRE_LINK = 0;

/** The link of the host itself, for the health checks of its backends. No DIP has this id. */
export const HOST_LINK = 0xffff_ffff;

/** Maximum length of an IPv4 packet, by its 16-bit length field. */
export const PACKET_BYTES_MAX = 65_535;

/** Up to this length a loop is faster than `set`. */
const COPY_LOOP_BYTES = 512;

export interface PacketBatchOptions {
  /** Maximum number of packets; default 256. */
  readonly packets?: number;
  /** Size of the arena; default 2,048 bytes per packet, and at least one packet of maximum length. */
  readonly bytes?: number;
  /** Memory for the arena, which another batch may share. Default: memory of its own. */
  readonly memory?: ArrayBuffer;
}

export class PacketBatch {
  readonly arena: Uint8Array;
  /** View of the whole arena. */
  readonly view: DataView;
  /** Offset in the arena of packet i, for i in [0, count). */
  readonly offsets: Uint32Array;
  readonly lengths: Uint32Array;
  readonly links: Uint32Array;
  /**
   * One extra word per packet; `reserve` sets it to 0. For a packet to `HOST_LINK`: the link that it came from. For a
   * logged packet: its cookie (`kernel-ports.ts`). To a backend: `mixWords` of the destination before translation. At a
   * tap device: the last four bytes of the sender's MAC address, which a MUX's program replaces with 0 or `URGENT_TAG`.
   */
  readonly tags: Uint32Array;
  /**
   * Payload bytes per segment, if the batch's only packet consists of TCP segments that the kernel has coalesced (GRO).
   * It is split into segments again if it leaves encapsulated. 0: not coalesced.
   */
  segmentBytes = 0;
  count = 0;
  /** Number of bytes in use. The next packet starts here. */
  usedBytes = 0;

  constructor(options: PacketBatchOptions = {}) {
    const packets = options.packets ?? 256;
    const bytes = options.bytes ?? Math.max(packets * 2_048, PACKET_BYTES_MAX);
    this.arena = options.memory === undefined ? new Uint8Array(bytes) : new Uint8Array(options.memory);
    this.view = new DataView(this.arena.buffer);
    this.offsets = new Uint32Array(packets);
    this.lengths = new Uint32Array(packets);
    this.links = new Uint32Array(packets);
    this.tags = new Uint32Array(packets);
  }

  clear(): void {
    this.count = 0;
    this.usedBytes = 0;
  }

  /**
   * Reserves room for a packet of `length` bytes, and returns its offset, or -1 if the batch is full. The bytes there
   * are undefined.
   */
  reserve(length: number, link: number): number {
    const index = this.count;
    const offset = this.usedBytes;
    if (index === this.offsets.length || offset + length > this.arena.length) return -1;
    this.offsets[index] = offset;
    this.lengths[index] = length;
    this.links[index] = link;
    this.tags[index] = 0;
    this.count = index + 1;
    this.usedBytes = offset + length;
    return offset;
  }

  /** Adds a packet whose bytes are in the arena already. The caller has checked that there is room for one more. */
  refer(offset: number, length: number, link: number): void {
    const index = this.count;
    this.offsets[index] = offset;
    this.lengths[index] = length;
    this.links[index] = link;
    this.count = index + 1;
  }

  /** Number of packets that still fit, if they are short enough. */
  get freePackets(): number {
    return this.offsets.length - this.count;
  }

  /** Appends a copy of a packet. Returns false if the batch is full. */
  append(packet: Uint8Array, link: number = WIRE_LINK): boolean {
    const offset = this.reserve(packet.length, link);
    if (offset < 0) return false;
    this.arena.set(packet, offset);
    return true;
  }

  /**
   * Copies `length` bytes of another batch to `offset` of this one, where room has been reserved. It copies word by
   * word: for short packets a loop is as fast as `set`, which would allocate a view per packet.
   */
  copyIn(from: PacketBatch, fromOffset: number, offset: number, length: number): void {
    if (length > COPY_LOOP_BYTES) {
      this.arena.set(from.arena.subarray(fromOffset, fromOffset + length), offset);
      return;
    }
    const source = from.view;
    const target = this.view;
    const words = length & ~3;
    let at = 0;
    for (; at < words; at += 4) target.setUint32(offset + at, source.getUint32(fromOffset + at));
    for (; at < length; at++) target.setUint8(offset + at, source.getUint8(fromOffset + at));
  }

  /** Gives a packet an earlier index, to close the gaps of removed ones. Its bytes stay where they are. */
  move(from: number, to: number): void {
    if (from === to) return;
    this.offsets[to] = this.offsets[from]!; // from < count, also below
    this.lengths[to] = this.lengths[from]!;
    this.links[to] = this.links[from]!;
    this.tags[to] = this.tags[from]!;
  }

  /** Returns packet i as a view of the arena, valid until `clear`. It allocates, so it is not for the packet path. */
  packet(index: number): Uint8Array {
    const offset = this.offsets[index] ?? 0;
    return this.arena.subarray(offset, offset + (this.lengths[index] ?? 0));
  }
}
