/** Selects one packet in N for the sketch of heavy hitters. The others cost one decrement. */
import type { PacketHeader } from "../../lib/packet/header.js";
import type { HeavyHitters } from "../fairness/heavy-hitters.js";

/** Default number of packets per sample. At a million packets/s it gives a thousand samples per second. */
export const SAMPLE_ONE_IN = 1_000;

export class PacketSamples {
  readonly #hitters: HeavyHitters;
  readonly #oneIn: number;
  #until: number;

  /** `oneIn` 0 turns sampling off. */
  constructor(hitters: HeavyHitters, oneIn: number) {
    this.#hitters = hitters;
    this.#oneIn = oneIn;
    this.#until = oneIn;
  }

  /** Counts an outgoing packet, and adds every `oneIn`-th one to the sketch. */
  sample(header: PacketHeader, vipId: number): void {
    if (this.#oneIn === 0 || --this.#until !== 0) return;
    this.#until = this.#oneIn;
    this.#hitters.add(vipId, header.source0, header.source1, header.source2, header.source3);
  }
}
