/**
 * Connections that the kernel's program has begun by itself (`lib/linux/bpf/balance.h`). The program writes a record
 * after the SYN and another one after the next packet. They get here the same entries in the flow table as if their
 * packets had passed the pipeline. Read them before packets are processed and before the tables change, so that a
 * connection keeps its DIP. A FIN or a RST gets a record of the first kind, too.
 *
 * During a flood of SYNs most records of the first kind are lost. The second kind has its own room, and suffices.
 *
 * The program leaves a SYN to the pipeline if it has seen its ports at another DIP (`handshakes.ts`). It may lack that
 * knowledge. The records then show that it sends an open connection elsewhere, and the pipeline takes it back.
 */
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { createPacketHeader } from "../../lib/packet/header.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { TCP_SYN } from "../../lib/packet/tcp.js";
import type { Fastpath } from "./fastpath.js";
import { CLOSED, type FlowTable } from "./flow-table.js";
import type { Handshakes } from "./handshakes.js";
import { KERNEL_LAYOUT, type KernelTables, NEW_FLOW_BEGUN, NEW_FLOW_CONFIRMED } from "./kernel-tables.js";
import type { MuxTables } from "./tables.js";

const NEW_FLOW = KERNEL_LAYOUT.new_flow;

export class NewFlows {
  readonly #kernel: KernelTables;
  readonly #tables: MuxTables;
  readonly #flows: FlowTable;
  readonly #handshakes: Handshakes;
  readonly #fastpath: Pick<Fastpath, "exempt">;
  readonly #header = createPacketHeader();

  readonly #begin = (words: Int32Array, at: number): void => {
    const entry = this.#find(words, at);
    if ((words[at + NEW_FLOW.tcp_flags]! & TCP_SYN) === 0) {
      if (entry !== NOT_FOUND) this.#flows.mark(entry, CLOSED);
    } else if (entry === NOT_FOUND) this.#insert(words, at);
    else if (this.#beginAgain(entry, words, at) === NOT_FOUND) this.#kernel.forgetMapped();
  };

  readonly #confirm = (words: Int32Array, at: number): void => {
    const now = words[at + NEW_FLOW.now]!;
    let entry = this.#find(words, at);
    if (entry === NOT_FOUND) entry = this.#insert(words, at);
    else if (!this.#agrees(entry, words, at)) entry = this.#settle(entry, words, at);
    if (entry === NOT_FOUND) return;
    this.#flows.confirm(entry, now);
    this.#fastpath.exempt(entry); // the program does not handle connections from other VIPs
  };

  constructor(
    kernel: KernelTables,
    tables: MuxTables,
    flows: FlowTable,
    { handshakes, fastpath }: { readonly handshakes: Handshakes; readonly fastpath: Pick<Fastpath, "exempt"> },
  ) {
    this.#kernel = kernel;
    this.#tables = tables;
    this.#flows = flows;
    this.#handshakes = handshakes;
    this.#fastpath = fastpath;
  }

  /** Adds the connections since the last call. */
  read(): void {
    this.#kernel.drainNewFlows(NEW_FLOW_BEGUN, this.#begin);
    this.#kernel.drainNewFlows(NEW_FLOW_CONFIRMED, this.#confirm);
  }

  /** Returns the entry for the ports of the record, or `NOT_FOUND`. Puts the client's address into `#header`. */
  #find(words: Int32Array, at: number): number {
    const header = this.#header;
    header.source0 = words[at + NEW_FLOW.source]!;
    header.source1 = words[at + NEW_FLOW.source + 1]!;
    header.source2 = words[at + NEW_FLOW.source + 2]!;
    header.source3 = words[at + NEW_FLOW.source + 3]!;
    const vipId = this.#tables.vips.vipId(words[at + NEW_FLOW.vip]!);
    return this.#flows.find(words[at + NEW_FLOW.hash]!, header, vipId, words[at + NEW_FLOW.ports]!, PROTOCOL_TCP);
  }

  /** Returns a new entry for the record. `NOT_FOUND`: there is no room, or the rule is gone. */
  #insert(words: Int32Array, at: number): number {
    const { vips, rules, members } = this.#tables;
    const flows = this.#flows;
    const ports = words[at + NEW_FLOW.ports]!;
    const vipId = vips.vipId(words[at + NEW_FLOW.vip]!);
    const rule = rules.find(vipId, PROTOCOL_TCP, ports & 0xffff);
    if (rule === NOT_FOUND) return NOT_FOUND;
    const hash = words[at + NEW_FLOW.hash]!;
    const member = words[at + NEW_FLOW.member]!;
    const generation = members.generation(member, PROTOCOL_TCP);
    const idleClass = rules.idleClasses[rule]!;
    const now = words[at + NEW_FLOW.now]!;
    const entry = flows.insert(hash, this.#header, vipId, ports, PROTOCOL_TCP, member, generation, idleClass, now);
    if (entry !== NOT_FOUND) flows.setOpening(entry, words[at + NEW_FLOW.opening]!);
    return entry;
  }

  #beginAgain(entry: number, words: Int32Array, at: number): number {
    const member = words[at + NEW_FLOW.member]!;
    return this.#handshakes.begin(
      entry,
      this.#header,
      member,
      words[at + NEW_FLOW.opening]!,
      words[at + NEW_FLOW.now]!,
    );
  }

  /** True if the entry leads to the member that the program has chosen. */
  #agrees(entry: number, words: Int32Array, at: number): boolean {
    const flows = this.#flows;
    const member = words[at + NEW_FLOW.member]!;
    const generation = this.#tables.members.generation(member, PROTOCOL_TCP);
    return flows.isLive(entry) && flows.member(entry) === member && flows.generation(entry) === generation;
  }

  /** Judges the SYN and the segment of a record whose entry leads elsewhere. `NOT_FOUND`: the entry stays there. */
  #settle(entry: number, words: Int32Array, at: number): number {
    this.#beginAgain(entry, words, at); // the record of the SYN may have been lost
    if (this.#flows.isLive(entry))
      this.#handshakes.follow(entry, this.#header, words[at + NEW_FLOW.sequence]!, words[at + NEW_FLOW.now]!);
    if (this.#agrees(entry, words, at)) return entry;
    this.#kernel.forgetMapped();
    return NOT_FOUND;
  }
}
