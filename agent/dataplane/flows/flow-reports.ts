/** Sends messages about flows to every MUX (`lib/dataplane/pinned-flows.ts`). */
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import {
  type FourWords,
  FLOW_LIST_MAX,
  type ReportedFlow,
  writeFlowList,
} from "../../../lib/dataplane/pinned-flows.js";
import type { HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import type { MuxMessages } from "../mux-messages.js";

function wordsOf({ addresses }: HostParts, address: number): FourWords {
  const [a = 0, b = 0, c = 0, d = 0] = addresses.wordsOf(address);
  return [a, b, c, d];
}

/** Returns the flow of an inbound entry as MUXes see it. */
export function flowOfEntry(parts: HostParts, entry: number): ReportedFlow {
  const { nat, tables, reserved } = parts;
  const remote = reserved.isHairpin(nat.remote(entry)) ? tables.address[nat.dipSlot(entry)]! : nat.remote(entry);
  return {
    remote: wordsOf(parts, remote),
    vip: wordsOf(parts, nat.vip(entry)),
    remotePort: nat.remotePort(entry),
    vipPort: nat.vipPort(entry),
    protocol: nat.protocol(entry),
  };
}

/** Collects flows for messages of one kind (`host-message.ts`) until `send`. */
export class FlowReports {
  /** Number of messages that `send` will write for each MUX. */
  messages = 0;
  readonly #parts: HostParts;
  readonly #sender: MuxMessages;
  readonly #kind: number;
  readonly #byDip = new Map<number, ReportedFlow[]>();

  constructor(parts: HostParts, sender: MuxMessages, kind: number) {
    this.#parts = parts;
    this.#sender = sender;
    this.#kind = kind;
  }

  /** True if another flow of the DIP fits into a message that has already been begun. */
  hasRoomFor(dipId: number): boolean {
    return (this.#byDip.get(dipId)?.length ?? 0) % FLOW_LIST_MAX !== 0;
  }

  addEntry(entry: number): void {
    const { nat, tables } = this.#parts;
    this.#add(tables.dipId(nat.dipSlot(entry)), flowOfEntry(this.#parts, entry));
  }

  /** Adds the flow of a packet from a MUX. */
  addPacket({ dipId, source, destination, inner }: HostPacket): void {
    this.#add(dipId, {
      remote: wordsOf(this.#parts, source),
      vip: wordsOf(this.#parts, destination),
      remotePort: inner.sourcePort,
      vipPort: inner.destinationPort,
      protocol: inner.protocol,
    });
  }

  /** Sends the collected flows. Messages are lost if `out` is full. */
  send(out: PacketBatch): void {
    for (const [dipId, flows] of this.#byDip)
      for (let at = 0; at < flows.length; at += FLOW_LIST_MAX)
        this.#sender.send(
          { kind: this.#kind, dipId, content: writeFlowList(flows.slice(at, at + FLOW_LIST_MAX)) },
          out,
        );
    this.#byDip.clear();
    this.messages = 0;
  }

  #add(dipId: number, flow: ReportedFlow): void {
    if (!this.hasRoomFor(dipId)) this.messages++;
    this.#byDip.getOrInsert(dipId, []).push(flow);
  }
}
