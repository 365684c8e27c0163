/**
 * The tap device between a Host Agent and the programs at its interfaces (`host.bpf.c`).
 *
 *     `hand_over` --> queues for the wire and for backends --> pipeline
 *     send --> `ananta_sending` --> a NIC, or back into this server
 *
 * Packets that the agent sends are routed like those of offloaded flows (`host-routes.h`), so the kernel resolves
 * neighbours, and emulates the offloads that a NIC lacks. The programs return packets that exceed their hop's MTU, and
 * this port fragments them or sends an ICMP error.
 */
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { TokenBucket } from "../../../lib/dataplane/token-bucket.js";
import { NOT_CUT, type Port, type PortLosses, type Segmentation } from "../../../lib/linux/ports/port.js";
import { TapDevice } from "../../../lib/linux/ports/tap-device.js";
import { type ErrorSources, TooLongPackets } from "./too-long-packets.js";

const TAP = "ananta-wire";
/** Numbers of queues, as in `enum tap_queue` of `host-routes.h`. */
const QUEUES = { regular: 9, floodable: 3 };
/** Maximum number of ICMP errors per second, as Linux sends by default (`icmp_msgs_per_sec`). */
const ERRORS_PER_SECOND = 1_000;

/** See `TakePackets`. `from`: index of the interface at which backends have sent the packets, or `FROM_WIRE`. */
export type HandedOver = (batch: PacketBatch, how: Segmentation, from: number) => void;

export class WirePort implements Port {
  /** Addresses of this server for ICMP errors. */
  sources: ErrorSources = { ipv4: null, ipv6: null };
  readonly tap = new TapDevice(TAP, QUEUES);
  readonly #nowMs: () => number;
  readonly #limit = new TokenBucket(ERRORS_PER_SECOND, ERRORS_PER_SECOND);
  readonly #packets = new TooLongPackets();
  #tooLong = 0;

  /** Throws if another process has the device. */
  constructor(nowMs: () => number, handedOver: HandedOver) {
    this.#nowMs = nowMs;
    this.tap.start((batch, how, mtuBytes, from) => {
      if (mtuBytes === 0) handedOver(batch, how, from);
      else for (let index = 0; index < batch.count; index++) this.#answerTooLong(batch, index, how, mtuBytes);
    });
  }

  send(batch: PacketBatch, index: number, how: Segmentation): void {
    this.tap.send(batch, index, how);
  }

  takeLost(losses: PortLosses): void {
    this.tap.takeLost(losses);
    losses.too_long += this.#tooLong;
    this.#tooLong = 0;
  }

  #answerTooLong(batch: PacketBatch, index: number, how: Segmentation, mtuBytes: number): void {
    let out = how.kind === 0 ? this.#packets.fragments(batch, index, mtuBytes) : null;
    if (out === null) {
      this.#tooLong++;
      if (this.#limit.take(this.#nowMs())) out = this.#packets.error(batch, index, mtuBytes, this.sources);
    }
    if (out !== null) for (let each = 0; each < out.count; each++) this.tap.send(out, each, NOT_CUT);
  }
}
