/** The tap device on which a MUX receives what its tc program leaves to the process. */
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import type { NetworkView } from "../../../lib/linux/network/network-view.js";
import { cutSegments } from "../../../lib/linux/ports/cut-segments.js";
import { TapDevice } from "../../../lib/linux/ports/tap-device.js";

const TAP = "ananta-mux";
/** Enough for a super-packet of 64 KiB in small segments. */
const SEGMENTS = { packets: 1_024, bytes: 1 << 19 };

export class MuxTap {
  /** Number of super-packets that had too many segments. */
  notCut = 0;
  readonly #device = new TapDevice(TAP);
  readonly #segments = new PacketBatch(SEGMENTS);
  readonly #lost = { queue_full: 0, not_sent: 0 };

  get index(): number {
    return this.#device.index;
  }

  /** Number of packets that have found the queue full. */
  get queueFull(): number {
    this.#device.takeLost(this.#lost);
    return this.#lost.queue_full;
  }

  /** Super-packets are cut into the packets that the pipeline expects. A batch is valid during the call. */
  start(receive: (batch: PacketBatch) => void): void {
    const segments = this.#segments;
    this.#device.start((batch, how) => {
      if (how.kind === 0) receive(batch);
      else if (cutSegments(batch, 0, how, segments)) receive(segments);
      else this.notCut++;
      segments.clear();
    });
  }

  /** See `TapDevice.restore`. */
  restore(view: NetworkView): string | null {
    return this.#device.restore(view);
  }

  close(): void {
    this.#device.close();
  }
}
