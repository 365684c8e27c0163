/** Sends messages about flows to every MUX (`lib/dataplane/stray-flows.ts`). */
import { DISOWNED_FLOWS, STRAY_FLOWS } from "../../../lib/dataplane/host-message.js";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { type FourWords, STRAY_FLOWS_MAX, type StrayFlow, writeFlowList } from "../../../lib/dataplane/stray-flows.js";
import type { HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import type { MuxMessages } from "../mux-messages.js";

/** Collects flows of one kind, stray or disowned, until `send`. */
export class FlowReports {
  /** Number of messages that `send` will write for each MUX. */
  messages = 0;
  readonly #parts: HostParts;
  readonly #sender: MuxMessages;
  readonly #kind: number;
  readonly #byDip = new Map<number, StrayFlow[]>();

  constructor(parts: HostParts, sender: MuxMessages, kind: "stray" | "disowned") {
    this.#parts = parts;
    this.#sender = sender;
    this.#kind = kind === "disowned" ? DISOWNED_FLOWS : STRAY_FLOWS;
  }

  /** True if a further flow of the DIP needs no further message. */
  hasRoomFor(dipId: number): boolean {
    return (this.#byDip.get(dipId)?.length ?? 0) % STRAY_FLOWS_MAX !== 0;
  }

  addEntry(entry: number): void {
    const { nat, tables, reserved } = this.#parts;
    const remote = reserved.isHairpin(nat.remote(entry)) ? tables.address[nat.dipSlot(entry)]! : nat.remote(entry);
    this.#add(tables.dipId(nat.dipSlot(entry)), {
      remote: this.#words(remote),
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
        this.#sender.send(
          { kind: this.#kind, dipId, content: writeFlowList(flows.slice(at, at + STRAY_FLOWS_MAX)) },
          out,
        );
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
}
