/**
 * Port for the packets that a Host Agent sends to the wire. They take the same way as those of known flows
 * (`host-routes.h`), so the kernel finds neighbours, and does the work of offloads that a card lacks.
 *
 *     send --> tap device --> `ananta_sending` --> a card, or back into this server
 *
 * The programs also hand packets over through this device (`hand_over`): those that are too long for their hop, for
 * which this port does what a router would, and the datagrams of a machine's super-packet.
 */
import { PacketBatch, WIRE_LINK } from "../../../lib/dataplane/packet-batch.js";
import { TokenBucket } from "../../../lib/dataplane/token-bucket.js";
import type { NetworkView } from "../../../lib/linux/network/network-view.js";
import { onReadable } from "../../../lib/linux/system.js";
import { LocalTap } from "./local-tap.js";
import { NOT_CUT } from "../../../lib/linux/ports/packet-socket.js";
import type { Port, PortLosses, Segmentation } from "../../../lib/linux/ports/port.js";
import { type ErrorSources, TooLongPackets } from "./too-long-packets.js";

const TAP = "ananta-wire";
/** Maximum number of ICMP errors per second, as Linux sends by default (`icmp_msgs_per_sec`). */
const ERRORS_PER_SECOND = 1_000;
/** Maximum number of handed-over packets that one turn of the event loop handles. */
const READS_MAX = 256;

/** Receives a packet of the machines at the interface with this index. The batch is valid only during the call. */
export type FromMachine = (batch: PacketBatch, interfaceIndex: number) => void;

export class WirePort implements Pick<Port, "send" | "flush" | "close"> {
  /** Addresses of this server for ICMP errors. */
  sources: ErrorSources = { ipv4: null, ipv6: null };
  readonly #tap = new LocalTap(TAP);
  readonly #nowMs: () => number;
  readonly #fromMachine: FromMachine;
  readonly #stopWaiting: () => void;
  readonly #packet = new PacketBatch({ packets: 1 });
  readonly #how: Segmentation = { ...NOT_CUT };
  readonly #limit = new TokenBucket(ERRORS_PER_SECOND, ERRORS_PER_SECOND);
  readonly #packets = new TooLongPackets();
  #tooLong = 0;

  /** Throws if another process has the device. */
  constructor(nowMs: () => number, fromMachine: FromMachine) {
    this.#fromMachine = fromMachine;
    this.#nowMs = nowMs;
    this.#stopWaiting = onReadable(this.#tap.fd, () => this.#read());
  }

  /** Index of the tap device. */
  get index(): number {
    return this.#tap.index;
  }

  send(batch: PacketBatch, index: number, how: Segmentation): void {
    this.#tap.send(batch, index, how);
  }

  /** Does nothing, because each packet is sent by its own system call. */
  flush(): void {}

  /** See `LocalTap.restore`. */
  restoreTap(view: NetworkView): string | null {
    return this.#tap.restore(view);
  }

  takeLost(losses: PortLosses): void {
    this.#tap.takeLost(losses);
    losses.too_long += this.#tooLong;
    this.#tooLong = 0;
  }

  close(): void {
    this.#stopWaiting();
    this.#tap.close();
  }

  #read(): void {
    const packet = this.#packet;
    for (let left = READS_MAX; left > 0 && this.#tap.receive(packet, WIRE_LINK, this.#how) > 0; left--) {
      const mtuBytes = this.#tap.headerWord(0);
      if (mtuBytes === 0) this.#fromMachine(packet, this.#tap.headerWord(1));
      else this.#answerTooLong(packet, mtuBytes);
      packet.clear();
    }
  }

  #answerTooLong(packet: PacketBatch, mtuBytes: number): void {
    let out = this.#how.kind === 0 ? this.#packets.fragments(packet, mtuBytes) : null;
    if (out === null) {
      this.#tooLong++;
      if (this.#limit.take(this.#nowMs())) out = this.#packets.error(packet, mtuBytes, this.sources);
    }
    if (out !== null) for (let index = 0; index < out.count; index++) this.#tap.send(out, index, NOT_CUT);
  }
}
