/** Signs and sends this host's messages to MUXes (`lib/dataplane/host-message.ts`). */
import type { Ipv4 } from "../../lib/core/brands.js";
import { FASTPATH_ADDRESS } from "../../lib/dataplane/fastpath-message.js";
import { type HostMessage, writeHostMessage } from "../../lib/dataplane/host-message.js";
import { type PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import { HOST_MESSAGE_PORT } from "../../lib/dataplane/pinned-flows.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { buildUdpPacket } from "../../lib/packet/build.js";
import { TunnelWriter } from "../../lib/packet/tunnel.js";
import type { HostParts } from "./host-parts.js";
import type { PacketSender } from "./packet-sender.js";
import { isIpv6Number } from "./tables/addresses.js";

const NOBODY = (FASTPATH_ADDRESS >>> 0) as Ipv4;

export class MuxMessages {
  readonly #parts: HostParts;
  readonly #sender: PacketSender;
  readonly #tunnel = new TunnelWriter();

  constructor(parts: HostParts, sender: PacketSender) {
    this.#parts = parts;
    this.#sender = sender;
  }

  /** Sends a signed message to `muxes`. It is lost if `out` is full. */
  send(message: HostMessage, out: PacketBatch, muxes = this.#parts.tables.muxAddresses()): void {
    const { tables, answers, counters } = this.#parts;
    const slot = tables.findDip(message.dipId);
    const key = slot === NOT_FOUND ? null : tables.fastpathKey(slot);
    if (key === null || muxes.length === 0) return; // the DIP has left meanwhile, or the site has no master key
    const packet = buildUdpPacket({
      source: NOBODY,
      destination: NOBODY,
      sourcePort: HOST_MESSAGE_PORT,
      destinationPort: HOST_MESSAGE_PORT,
      payload: writeHostMessage(message, key),
    });
    const locator = tables.locator(slot);
    const outerBytes = this.#sender.outerBytes(slot);
    const tunnel = this.#tunnel.set(answers.format, 4, 0, 0);
    for (const mux of muxes) {
      if (isIpv6Number(mux) !== isIpv6Number(locator)) continue;
      const at = out.reserve(outerBytes + packet.length, WIRE_LINK);
      if (at < 0) return;
      out.arena.set(packet, at + outerBytes);
      this.#sender.writeBetween(out.view, at, tunnel, locator, mux, packet.length);
      counters.sentPackets++;
      counters.sentBytes += outerBytes + packet.length;
    }
  }
}
