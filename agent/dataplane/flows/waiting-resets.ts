/** Queue of resets that are created outside the packet path. Each tick sends as many as fit into its batch. */
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";

/** Destination for packets that the host itself generates. */
export type Outbox = Pick<PacketBatch, "append">;

export class WaitingResets implements Outbox {
  readonly #resets: { readonly packet: Uint8Array; readonly link: number | undefined }[] = [];
  /** Number of resets in the list that have been sent. */
  #sent = 0;

  append(packet: Uint8Array, link?: number): boolean {
    this.#resets.push({ packet, link });
    return true;
  }

  send(out: PacketBatch): void {
    for (let reset = this.#resets[this.#sent]; reset !== undefined; reset = this.#resets[++this.#sent])
      if (!out.append(reset.packet, reset.link)) return;
    this.#resets.length = 0;
    this.#sent = 0;
  }
}
