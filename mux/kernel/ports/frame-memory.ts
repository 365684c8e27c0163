/**
 * Memory for frames that AF_XDP sockets share with the kernel, for received and outgoing packets. All sockets of a
 * process share one memory, so that a packet can leave through another interface without a copy.
 */
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { mapMemory, type SharedMemory } from "../../../lib/linux/system.js";
import { freedWhenUnused } from "../unused-memory.js";

export const ETHERNET_BYTES = 14;
/** The kernel reserves these bytes in front of a received packet (XDP_PACKET_HEADROOM). */
const HEADROOM_BYTES = 256;
/** Bytes of a VLAN tag that a packet may have. */
const TAG_BYTES = 4;
/** Frame sizes that AF_XDP supports. */
const FRAME_SIZES = [2_048, 4_096] as const;

export type FrameBytes = (typeof FRAME_SIZES)[number];

/**
 * Returns the smallest frame size for an interface with this MTU. If none is sufficient it returns the largest.
 */
export const frameBytesFor = (mtuBytes: number): FrameBytes =>
  mtuBytes <= longestPacket(FRAME_SIZES[0]) ? FRAME_SIZES[0] : FRAME_SIZES[1];

/** Returns the maximum length of an IP packet in a frame of this size. */
export const longestPacket = (frameBytes: FrameBytes): number =>
  frameBytes - HEADROOM_BYTES - ETHERNET_BYTES - TAG_BYTES;

export class FrameMemory {
  readonly memory: SharedMemory;
  readonly bytes: number;
  readonly count: number;
  readonly frameBytes: FrameBytes;
  /** Descriptor of the socket that registered the memory. Other sockets refer to it when they bind. */
  ownerFd = -1;
  /** Stack with the offsets of free frames. */
  readonly #free: Int32Array;
  #freeCount = 0;

  constructor(frames: number, frameBytes: FrameBytes = FRAME_SIZES[0]) {
    this.frameBytes = frameBytes;
    this.bytes = frames * frameBytes;
    this.count = frames;
    this.memory = freedWhenUnused(mapMemory(this.bytes));
    this.#free = new Int32Array(frames);
    this.reset();
  }

  /** Frees all frames, for new sockets. The earlier ones must be closed. */
  reset(): void {
    this.ownerFd = -1;
    this.#freeCount = 0;
    for (let frame = this.count - 1; frame >= 0; frame--) this.give(frame * this.frameBytes);
  }

  /** Returns the offset of a free frame, or -1. */
  take(): number {
    return this.#freeCount === 0 ? -1 : this.#free[--this.#freeCount]!;
  }

  /** Frees the frame that contains this offset. */
  give(offset: number): void {
    this.#free[this.#freeCount++] = offset & -this.frameBytes;
  }
}

/**
 * A batch whose packets lie in frames, with room for an Ethernet header before each. They can be sent without a copy.
 */
export class FrameBatch extends PacketBatch {
  readonly #frames: FrameMemory;

  constructor(frames: FrameMemory, packets: number) {
    super({ packets, memory: frames.memory.bytes });
    this.#frames = frames;
  }

  override reserve(length: number, link: number): number {
    if (this.freePackets === 0 || length > this.#frames.frameBytes - ETHERNET_BYTES) return -1;
    const frame = this.#frames.take();
    if (frame < 0) return -1;
    this.refer(frame + ETHERNET_BYTES, length, link);
    return frame + ETHERNET_BYTES;
  }
}
