/**
 * Reads copies of all IP packets of a backend at its interface, in both directions, also of those that the kernel
 * forwards by itself. The packets go on as without a tap.
 *
 *     backend --> interface --> tc programs, agent        (the kernel's packet sockets see a packet before tc does)
 *                     `--> ring of frames --> receive
 *
 * Packets that find the ring full are counted, and not copied.
 */
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import type { AddressWords } from "../../../lib/packet/ipv6.js";
import { cutSegments } from "../../../lib/linux/ports/cut-segments.js";
import { PacketSocket } from "./packet-socket.js";
import { NOT_CUT, type Segmentation } from "../../../lib/linux/ports/port.js";
import { acceptBackend } from "../../../lib/linux/ports/socket-filter.js";

/** Ring size. A super-packet (GSO) needs one frame, so the ring lasts more than 20 ms at 10 Gbit/s. */
const FRAMES = 2_048;
/** Room for super-packets, which do not fit the frames: some 500 of them, or 20,000 segments. */
const ROOM_BYTES = 32 << 20;

export class PacketTap {
  readonly #socket: PacketSocket;
  readonly #packet = new PacketBatch({ packets: 1 });
  readonly #how: Segmentation = { ...NOT_CUT };
  #lost = 0;

  /** `backend`: address of the backend if others are behind the same interface, else null. */
  constructor(interfaceIndex: number, backend: AddressWords | null) {
    this.#socket = new PacketSocket({
      interface: interfaceIndex,
      frames: FRAMES,
      roomBytes: ROOM_BYTES,
      filter: (fd) => {
        acceptBackend(fd, backend);
      },
    });
  }

  /**
   * Appends the next packet, or all segments of the next super-packet, to the empty batch. A link of 1 means "to the
   * backend", 0 "from it". Returns their number, 0 if no packet waits.
   */
  receive(batch: PacketBatch): number {
    const packet = this.#packet;
    for (;;) {
      packet.clear();
      if (this.#socket.receive(packet, 0, this.#how) === 0) return 0;
      packet.links[0] = this.#socket.isOutgoing ? 1 : 0;
      const isWhole = this.#how.kind === 0;
      const isCopied = isWhole
        ? batch.append(packet.packet(0), packet.links[0])
        : cutSegments(packet, 0, this.#how, batch);
      if (isCopied) return batch.count;
      batch.clear();
      this.#lost++;
    }
  }

  /** Returns the number of packets lost since the last call. A super-packet counts as its segments, if known. */
  takeLost(): number {
    const lost = this.#lost + this.#socket.statistics().drops + this.#socket.truncated;
    this.#lost = 0;
    this.#socket.truncated = 0;
    return lost;
  }

  close(): void {
    this.#socket.close();
  }
}
