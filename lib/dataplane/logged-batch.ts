/** Packets from the log of a host's kernel, each with its summary (`agent/kernel/bpf/host-summaries.h`). */
import { HOST_BPF } from "./kernel-layouts.js";
import { PacketBatch } from "./packet-batch.js";

const { summary: SUMMARY } = HOST_BPF.structs;
export const SUMMARY_WORDS = SUMMARY.sizeof / 4;

export const TRACKED = { packets: 256, bytes: 1 << 20 };

export class LoggedBatch extends PacketBatch {
  /** A `struct summary` for each packet. */
  readonly summaries = new DataView(new ArrayBuffer(TRACKED.packets * SUMMARY.sizeof));
  /** `packet_meta.source` of each packet (see `sourceWord`); 0 unless its flow is carried and not yet offloaded. */
  readonly carriedBy = new Int32Array(TRACKED.packets);
  readonly #words = new Int32Array(this.summaries.buffer);

  constructor() {
    super(TRACKED);
  }

  /** Sets the summary of the last packet. Null: it has none. */
  setSummary(words: Int32Array | null): void {
    const index = this.count - 1;
    if (words === null) this.summaries.setUint16(index * SUMMARY.sizeof + SUMMARY.packets, 0);
    else for (let at = 0; at < SUMMARY_WORDS; at++) this.#words[index * SUMMARY_WORDS + at] = words[at]!;
  }

  hasSummary(index: number): boolean {
    return this.summaries.getUint16(index * SUMMARY.sizeof + SUMMARY.packets) !== 0;
  }
}
