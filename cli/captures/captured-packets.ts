/** Reads the packets of a capture from all MUXes and hosts, merged by timestamp. */
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";

/** A MUX or host with packets of the capture. */
export interface CapturingPlace {
  readonly kind: string;
  readonly name: string;
}

export interface CapturedPacket {
  readonly place: CapturingPlace;
  readonly packet: ananta.v1.CapturedPacket;
}

class PlaceReader {
  readonly place: CapturingPlace;
  readonly #client: Client;
  readonly #capture: string;
  #packets: readonly ananta.v1.CapturedPacket[] = [];
  #at = 0;
  #next = 0;
  /** Number of packets when reading began. Packets that a running capture adds later are not read. */
  #end = Infinity;

  constructor(client: Client, capture: string, place: CapturingPlace) {
    this.#client = client;
    this.#capture = capture;
    this.place = place;
  }

  get head(): ananta.v1.CapturedPacket | null {
    return this.#packets[this.#at] ?? null;
  }

  /** Advances `head` to the next packet. Must be called once before `head` is first read. */
  async advance(): Promise<void> {
    this.#at++;
    while (this.#at >= this.#packets.length && this.#next < this.#end) {
      const { kind, name } = this.place;
      const request = { kind, place: name, name: this.#capture, from: this.#next };
      const { packets, next, end } = (await this.#client.read(operator.readCapture, request)).response;
      this.#end = Math.min(this.#end, end);
      this.#next = next;
      this.#packets = packets;
      this.#at = 0;
    }
  }
}

/**
 * Yields the packets of all `places` by timestamp. If a read from a MUX or host fails, such as after its restart,
 * `failed` is called with the error and its remaining packets are skipped. The other MUXes and hosts are still read.
 */
export async function* capturedPackets(
  client: Client,
  capture: string,
  places: readonly CapturingPlace[],
  failed: (place: CapturingPlace, error: AnantaError) => void,
): AsyncIterable<CapturedPacket> {
  const readers = places.map((place) => new PlaceReader(client, capture, place));
  const advance = (reader: PlaceReader): Promise<void> =>
    reader.advance().catch((caught: unknown) => failed(reader.place, AnantaError.from(caught)));
  for (const reader of readers) await advance(reader);
  for (;;) {
    let first: PlaceReader | null = null;
    for (const reader of readers)
      if (reader.head !== null && reader.head.timeUs < (first?.head?.timeUs ?? Infinity)) first = reader;
    const packet = first?.head ?? null;
    if (first === null || packet === null) return;
    yield { place: first.place, packet };
    await advance(first);
  }
}
