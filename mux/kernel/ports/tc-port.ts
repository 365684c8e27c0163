/**
 * The packet socket of a MUX, which receives what the program at the tc hook leaves to this process. Both handle
 * super-packets: the program forwards them whole, and this class cuts them into the packets that the pipeline expects.
 */
import { PacketBatch, WIRE_LINK } from "../../../lib/dataplane/packet-batch.js";
import { cutSegments } from "../../../lib/linux/ports/cut-segments.js";
import { ETHERNET_BYTES } from "./frame-memory.js";
import { type MuxPort, type PortLosses, writeEthernet } from "./mux-port.js";
import { NOT_CUT, PacketSocket } from "../../../lib/linux/ports/packet-socket.js";
import type { Segmentation } from "../../../lib/linux/ports/port.js";
import { onReadable } from "../../../lib/linux/system.js";

/** Number of packets of up to 2 KiB that wait for this process, and of packets to send. */
const FRAMES = 2_048;
/** Enough for a super-packet of 64 KiB in small segments. */
const SEGMENTS = { packets: 1_024, bytes: 1 << 19 };
const BATCH = { packets: 1_024, bytes: 1 << 20 };

export class TcPort implements MuxPort {
  readonly #socket: PacketSocket;
  readonly #header = new Uint8Array(ETHERNET_BYTES);
  readonly #headerView = new DataView(this.#header.buffer);
  readonly #how: Segmentation = { kind: 0, segmentBytes: 0 };
  readonly #batch = new PacketBatch(BATCH);
  readonly #segments = new PacketBatch(SEGMENTS);
  #stopWaiting: (() => void) | null = null;
  #ringFull = 0;
  #notCut = 0;

  /** `link` is the index of the interface, and `filter` the descriptor of the program that selects the packets. */
  constructor(link: number, filter: number) {
    this.#socket = new PacketSocket({ interface: link, frames: FRAMES, filter });
  }

  set filter(program: number) {
    this.#socket.filter = program;
  }

  start(arrived: () => void): void {
    this.#stopWaiting = onReadable(this.#socket.fd, arrived);
  }

  receive(): PacketBatch | null {
    const batch = this.#batch;
    const how = this.#how;
    while (this.#socket.receive(batch, WIRE_LINK, how) > 0) {
      if (how.kind !== 0) this.#cut(batch);
      if (batch.count > 0) return batch;
    }
    return null;
  }

  release(): void {
    this.#batch.clear();
  }

  send(batch: PacketBatch, index: number, addresses: DataView, at: number): void {
    const isIpv4 = batch.view.getUint8(batch.offsets[index]!) >>> 4 === 4; // index < count
    writeEthernet(this.#headerView, 0, addresses, at, isIpv4);
    this.#socket.send(batch, index, this.#header, NOT_CUT);
  }

  flush(): void {
    this.#socket.flush();
  }

  get losses(): PortLosses {
    this.#ringFull += this.#socket.statistics().drops;
    return {
      rxDropped: this.#socket.truncated + this.#notCut,
      rxRingFull: this.#ringFull,
      fillRingEmpty: 0,
      txRingFull: this.#socket.unsent,
    };
  }

  close(): void {
    this.#stopWaiting?.();
    this.#socket.close();
  }

  /** Replaces the super-packet in the batch by its segments. */
  #cut(batch: PacketBatch): void {
    const segments = this.#segments;
    segments.clear();
    const isWhole = cutSegments(batch, 0, this.#how, segments) && segments.count <= batch.offsets.length;
    const link = batch.links[0]!;
    batch.clear();
    if (!isWhole) {
      this.#notCut++;
      return;
    }
    for (let index = 0; index < segments.count; index++) {
      const length = segments.lengths[index]!;
      batch.copyIn(segments, segments.offsets[index]!, batch.reserve(length, link), length);
    }
  }
}
