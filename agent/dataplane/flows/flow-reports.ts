/** Sends messages about flows to every MUX (`lib/dataplane/stray-flows.ts`). */
import type { Ipv4 } from "../../../lib/core/brands.js";
import { FASTPATH_ADDRESS } from "../../../lib/dataplane/fastpath-message.js";
import { type PacketBatch, WIRE_LINK } from "../../../lib/dataplane/packet-batch.js";
import {
  type FourWords,
  STRAY_FLOWS_MAX,
  STRAY_FLOWS_PORT,
  type StrayFlow,
  writeStrayFlows,
} from "../../../lib/dataplane/stray-flows.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { buildUdpPacket } from "../../../lib/packet/build.js";
import { TunnelWriter } from "../../../lib/packet/tunnel.js";
import type { HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import type { PacketSender } from "../packet-sender.js";
import { isIpv6Number } from "../tables/addresses.js";

/** Collects flows of one kind, stray or disowned, until `send`. */
export class FlowReports {
  /** Number of messages that `send` will write for each MUX. */
  messages = 0;
  readonly #parts: HostParts;
  readonly #sender: PacketSender;
  readonly #areDisowned: boolean;
  readonly #byDip = new Map<number, StrayFlow[]>();

  constructor(parts: HostParts, sender: PacketSender, kind: "stray" | "disowned") {
    this.#parts = parts;
    this.#sender = sender;
    this.#areDisowned = kind === "disowned";
  }

  /** True if a further flow of the DIP needs no further message. */
  hasRoomFor(dipId: number): boolean {
    return (this.#byDip.get(dipId)?.length ?? 0) % STRAY_FLOWS_MAX !== 0;
  }

  addEntry(entry: number): void {
    const { nat, tables } = this.#parts;
    this.#add(tables.dipId(nat.dipSlot(entry)), {
      remote: this.#words(nat.remote(entry)),
      vip: this.#words(nat.vip(entry)),
      remotePort: nat.remotePort(entry),
      vipPort: nat.vipPort(entry),
      protocol: nat.protocol(entry),
    });
  }

  /** Adds the flow of a packet from a MUX. */
  addPacket({ dipId, source, destination, inner }: HostPacket): void {
    this.#add(dipId, {
      remote: this.#words(source),
      vip: this.#words(destination),
      remotePort: inner.sourcePort,
      vipPort: inner.destinationPort,
      protocol: inner.protocol,
    });
  }

  /** Sends the collected flows. Messages are lost if `out` is full. */
  send(out: PacketBatch): void {
    for (const [dipId, flows] of this.#byDip)
      for (let at = 0; at < flows.length; at += STRAY_FLOWS_MAX)
        this.#sendMessage(dipId, flows.slice(at, at + STRAY_FLOWS_MAX), out);
    this.#byDip.clear();
    this.messages = 0;
  }

  #add(dipId: number, flow: StrayFlow): void {
    if (!this.hasRoomFor(dipId)) this.messages++;
    const flows = this.#byDip.get(dipId) ?? [];
    flows.push(flow);
    this.#byDip.set(dipId, flows);
  }

  #words(address: number): FourWords {
    const [a = 0, b = 0, c = 0, d = 0] = this.#parts.addresses.wordsOf(address);
    return [a, b, c, d];
  }

  #sendMessage(dipId: number, flows: readonly StrayFlow[], out: PacketBatch): void {
    const { tables, answers, counters } = this.#parts;
    const slot = tables.findDip(dipId);
    const key = slot === NOT_FOUND ? null : tables.fastpathKey(slot);
    if (key === null) return; // the DIP has left meanwhile, or the site has no master key
    const nobody = (FASTPATH_ADDRESS >>> 0) as Ipv4;
    const message = buildUdpPacket({
      source: nobody,
      destination: nobody,
      sourcePort: STRAY_FLOWS_PORT,
      destinationPort: STRAY_FLOWS_PORT,
      payload: writeStrayFlows(dipId, flows, key, this.#areDisowned),
    });
    const locator = tables.locator(slot);
    const isIpv6 = isIpv6Number(locator);
    const outerBytes = this.#sender.outerBytes(slot);
    const tunnel = new TunnelWriter().set(answers.format, 4, 0, 0);
    for (const mux of tables.muxAddresses()) {
      if (isIpv6Number(mux) !== isIpv6) continue;
      const at = out.reserve(outerBytes + message.length, WIRE_LINK);
      if (at < 0) return;
      out.arena.set(message, at + outerBytes);
      this.#sender.writeBetween(out.view, at, tunnel, locator, mux, message.length);
      counters.sentPackets++;
      counters.sentBytes += outerBytes + message.length;
    }
  }
}
