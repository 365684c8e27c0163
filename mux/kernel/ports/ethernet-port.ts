/**
 * The AF_XDP sockets of a MUX, one per receive queue. IP packets reach this process and leave it without the kernel's
 * IP stack. The XDP program passes packets of queues without a socket on to the tc hook.
 */
import { readdirSync } from "node:fs";
import { AnantaError } from "../../../lib/core/errors.js";
import { PacketBatch, UNFINISHED_WIRE_LINK, WIRE_LINK } from "../../../lib/dataplane/packet-batch.js";
import type { BpfMap } from "../../../lib/linux/bpf/bpf.js";
import type { FrameMemory } from "./frame-memory.js";
import { type MuxPort, type PortLosses, sumOfLosses } from "./mux-port.js";
import { onReadable, SystemError } from "../../../lib/linux/system.js";
import { finishChecksum } from "./unfinished-checksum.js";
import { XdpSocket } from "./xdp-socket.js";

/** Size of the map `sockets` in `ours.h`. */
const SOCKETS_MAX = 64;
/** Maximum number of packets that wait for this process, in all queues together and per queue. */
const WAITING = 16_384;
const WAITING_PER_QUEUE = 2_048;
/** Number of frames for outgoing packets. */
const FRAMES_TO_SEND = 6_144;
const BATCH = 256;

/** Returns the number of frames for an interface with this many receive queues. */
export const framesFor = (queues: number): number => Math.min(WAITING, queues * WAITING_PER_QUEUE) + FRAMES_TO_SEND;

export interface EthernetPortOptions {
  readonly interface: string;
  /** Frames that no other port uses. */
  readonly frames: FrameMemory;
  /** The map in which the XDP program finds the sockets. */
  readonly sockets: BpfMap;
}

export class EthernetPort implements MuxPort {
  /** Number of receive queues that the interface had when the port was opened. */
  readonly queues: number;
  /** Number of packets that came with unfinished checksums. */
  unfinished = 0;
  readonly #sockets: readonly XdpSocket[];
  readonly #batch: PacketBatch;
  readonly #stopWaiting: (() => void)[] = [];
  /** Socket whose packets `receive` returns. */
  #current: XdpSocket;

  /** Throws FAILED_PRECONDITION if not even the first queue takes a socket. */
  constructor({ interface: name, frames, sockets }: EthernetPortOptions) {
    this.queues = receiveQueues(name);
    this.#batch = new PacketBatch({ packets: BATCH, memory: frames.memory.bytes });
    this.#sockets = openSockets(name, Math.max(1, Math.min(this.queues, SOCKETS_MAX)), frames);
    this.#current = this.#sockets[0]!; // there is at least one
    try {
      this.#sockets.forEach(({ fd }, queue) => sockets.set(Uint32Array.of(queue), Uint32Array.of(fd)));
    } catch (caught) {
      this.close();
      throw caught;
    }
  }

  start(arrived: () => void): void {
    for (const socket of this.#sockets) {
      const stop = onReadable(socket.fd, () => {
        this.#current = socket;
        arrived();
      });
      this.#stopWaiting.push(stop);
    }
  }

  receive(): PacketBatch | null {
    const batch = this.#batch;
    const { view, offsets, lengths, links } = batch;
    const count = this.#current.receive(batch, WIRE_LINK);
    for (let index = 0; index < count; index++) {
      if (!finishChecksum(view, offsets[index]!, lengths[index]!)) continue;
      links[index] = UNFINISHED_WIRE_LINK;
      this.unfinished++;
    }
    return count === 0 ? null : batch;
  }

  release(): void {
    this.#batch.clear();
    this.#current.release();
  }

  /** Sends a packet of a `FrameBatch`. The frame no longer belongs to the batch. */
  send(batch: PacketBatch, index: number, addresses: DataView, at: number): void {
    // All packets leave through one queue, so that packets of a flow keep their order.
    this.#sockets[0]!.send(batch.offsets[index]!, batch.lengths[index]!, addresses, at); // index < count
  }

  flush(): void {
    this.#sockets[0]!.flush();
  }

  get losses(): PortLosses {
    return sumOfLosses(this.#sockets.map((socket) => socket.statistics()));
  }

  /** The kernel removes closed sockets from the map. */
  close(): void {
    for (const stop of this.#stopWaiting) stop();
    for (const socket of this.#sockets) socket.close();
  }
}

/** Returns the number of receive queues that the interface uses; 0: it is gone. */
export function receiveQueues(name: string): number {
  try {
    return readdirSync(`/sys/class/net/${name}/queues`).filter((queue) => queue.startsWith("rx-")).length;
  } catch {
    return 0;
  }
}

/** Stops at the first queue that takes no socket: some drivers show more queues than they have. */
function openSockets(name: string, queues: number, frames: FrameMemory): readonly XdpSocket[] {
  frames.reset();
  const fitting = 2 ** Math.floor(Math.log2((frames.count - FRAMES_TO_SEND) / queues));
  const ringEntries = Math.min(WAITING_PER_QUEUE, fitting);
  const sockets: XdpSocket[] = [];
  try {
    for (let queue = 0; queue < queues; queue++)
      sockets.push(new XdpSocket({ interface: name, queue, ringEntries, frames }));
  } catch (caught) {
    if (caught instanceof SystemError && caught.code !== "EBUSY" && sockets.length > 0) return sockets;
    for (const socket of sockets) socket.close();
    if (!(caught instanceof SystemError)) throw caught;
    const queue = `receive queue ${sockets.length} of ${name}`;
    const reason =
      caught.code === "EBUSY"
        ? `another process has ${queue}; end it first, which may be an earlier Ananta process`
        : caught.code === "EPERM"
          ? "AF_XDP needs CAP_NET_RAW, CAP_NET_ADMIN and CAP_BPF; run as root"
          : `no AF_XDP socket for ${queue}: ${caught.message}`;
    throw new AnantaError("FAILED_PRECONDITION", reason, {}, { cause: caught });
  }
  return sockets;
}
