/** The tap device on which a MUX receives what its tc program leaves to the process. */
import { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import type { HostNetwork } from "../../../lib/linux/network/host-network.js";
import type { NetworkView } from "../../../lib/linux/network/network-view.js";
import { cutSegments } from "../../../lib/linux/ports/cut-segments.js";
import { type TakePackets, TapDevice } from "../../../lib/linux/ports/tap-device.js";
import type { MuxProgram } from "../mux-program.js";

const TAP = "ananta-mux";
/** The program that chooses among the queues, by `enum tap_queue` of `mux.bpf.c`. */
export const STEERING = "ananta_mux_tap";
const QUEUES = { regular: 1, floodable: 1 };
/** Capacity of the batch for the segments of one GSO packet: enough for 64 KiB in small segments. */
const SEGMENTS = { packets: 1_024, bytes: 1 << 19 };

export class MuxTap {
  /** Number of GSO packets that were dropped because they had too many segments. */
  notCut = 0;
  #device = new TapDevice(TAP, QUEUES);
  readonly #take: TakePackets;
  readonly #segments = new PacketBatch(SEGMENTS);
  readonly #lost = { queue_full: 0, not_sent: 0 };

  /** `receive` gets batches of packets, with GSO packets already segmented. A batch is valid only during the call. */
  constructor(receive: (batch: PacketBatch) => void) {
    const segments = this.#segments;
    this.#take = (batch, how) => {
      if (how.kind === 0) receive(batch);
      else if (cutSegments(batch, 0, how, segments)) receive(segments);
      else this.notCut++;
      segments.clear();
    };
    this.#device.start(this.#take);
  }

  /** Lets these programs pass their packets to the device. */
  serve(program: MuxProgram): void {
    this.#device.steerBy(program.object.program(STEERING));
    program.tap = this.#device.index;
  }

  /** Number of packets that have found their queue full. */
  get queueFull(): number {
    this.#device.takeLost(this.#lost);
    return this.#lost.queue_full;
  }

  /** Sets the device up again if it is down. Returns true if it had to be recreated, and needs `serve`. */
  restore(view: NetworkView): boolean {
    if (this.#device.restore(view) === null) return false;
    const before = this.#device;
    this.#device = new TapDevice(TAP, QUEUES);
    this.#device.start(this.#take);
    before.close();
    return true;
  }

  /** Returns why no packet can arrive, or null. Call it after `restore`. */
  problem(network: Pick<HostNetwork, "view" | "refresh">): string | null {
    return this.#device.staysDown(network) !== null
      ? `the MUX's device ${TAP} stays down; try: ip link set ${TAP} up`
      : null;
  }

  close(): void {
    this.#device.close();
  }
}
