/** Packets from the log of a host's kernel, each with its sequel (`agent/kernel/bpf/host-sequels.h`). */
import { HOST_BPF } from "./kernel-layouts.js";
import { PacketBatch } from "./packet-batch.js";

const { sequel: SEQUEL } = HOST_BPF.structs;
export const SEQUEL_WORDS = SEQUEL.sizeof / 4;

export const TRACKED = { packets: 256, bytes: 1 << 20 };

export class LoggedBatch extends PacketBatch {
  /** A `struct sequel` for each packet. */
  readonly sequels = new DataView(new ArrayBuffer(TRACKED.packets * SEQUEL.sizeof));
  /** `hit.source` of each packet; 0 unless a carried flow that is not known yet has it. */
  readonly carriedBy = new Int32Array(TRACKED.packets);
  readonly #words = new Int32Array(this.sequels.buffer);

  constructor() {
    super(TRACKED);
  }

  /** Sets the sequel of the last packet. Null: it has none. */
  setSequel(words: Int32Array | null): void {
    const index = this.count - 1;
    if (words === null) this.sequels.setUint16(index * SEQUEL.sizeof + SEQUEL.packets, 0);
    else for (let at = 0; at < SEQUEL_WORDS; at++) this.#words[index * SEQUEL_WORDS + at] = words[at]!;
  }

  hasSequel(index: number): boolean {
    return this.sequels.getUint16(index * SEQUEL.sizeof + SEQUEL.packets) !== 0;
  }
}
