/** The last resets that this MUX sent to clients, so that `ananta flow why` can say who ended a connection. */
import type { PacketHeader } from "../../lib/packet/header.js";

/** Size of the ring. Resets are rate-limited, so it covers some seconds in a flood, and hours otherwise. */
const RESETS = 4_096;
const WORDS = 12;
const FIELDS = [
  "source0",
  "source1",
  "source2",
  "source3",
  "destination0",
  "destination1",
  "destination2",
  "destination3",
  "sourcePort",
  "destinationPort",
] as const;
const AT = FIELDS.length;

export class SentResets {
  readonly #words = new Int32Array(RESETS * WORDS);
  #written = 0;

  /** Records a reset that answers the packet in `header`. `nowMs`: time in ms modulo 2^32. */
  track(header: PacketHeader, nowMs: number): void {
    const at = (this.#written++ % RESETS) * WORDS;
    for (let field = 0; field < FIELDS.length; field++) this.#words[at + field] = header[FIELDS[field]!];
    this.#words[at + AT] = nowMs;
  }

  /** Time in ms since the newest reset of this flow; null: none is known. */
  msSince(header: PacketHeader, nowMs: number): number | null {
    const oldest = Math.max(0, this.#written - RESETS);
    for (let n = this.#written - 1; n >= oldest; n--) {
      const at = (n % RESETS) * WORDS;
      if (FIELDS.every((field, index) => this.#words[at + index] === header[field]))
        return ((nowMs | 0) - this.#words[at + AT]!) >>> 0;
    }
    return null;
  }
}
