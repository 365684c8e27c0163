/**
 * Reads the eBPF program's reports of *pending* flows, which it has begun by itself (`mux/kernel/bpf/mux-choose.h`).
 * They get the same entries in the flow table as if their packets had passed the pipeline.
 *
 *     first segment, FIN, RST   -> record BEGUN       -> untrusted entry, or the mark `CLOSED`
 *     second packet             -> record CONFIRMED   -> trusted entry, offloaded to the program
 *     first datagram            -> no record          -> adopted if the pipeline looks for its flow
 *
 * Read the records before packets are processed and before the tables change. At a high rate of SYNs most BEGUN records
 * are lost. CONFIRMED records have their own ring, and suffice: the program repeats them every second until the flow is
 * offloaded. SYNs fill at most half of the untrusted quota, which leaves room for confirmed flows.
 */
import { ownerOfPort, ruleOf } from "../../lib/dataplane/port-owner.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { createPacketHeader, type PacketHeader } from "../../lib/packet/header.js";
import { PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { startsTcpFlow } from "../../lib/packet/parse.js";
import { TCP_RST } from "../../lib/packet/tcp.js";
import type { Fastpath } from "./fastpath.js";
import { PINNED } from "./flow-record.js";
import { CLOSED, type FlowTable, HAS_OPENED, UNTRUSTED } from "./flow-table.js";
import type { Handshakes } from "./handshakes.js";
import { KERNEL_LAYOUT, NEW_FLOW_BEGUN, NEW_FLOW_CONFIRMED } from "./offload/kernel-memory.js";
import type { KernelTables } from "./offload/kernel-tables.js";
import type { MuxTables } from "./tables.js";

const { new_flow: NEW_FLOW, flow_id: ID, binding: BINDING } = KERNEL_LAYOUT;

export class NewFlows {
  readonly #kernel: KernelTables;
  readonly #tables: MuxTables;
  readonly #flows: FlowTable;
  readonly #handshakes: Handshakes;
  readonly #fastpath: Pick<Fastpath, "exempt">;
  readonly #header = createPacketHeader();
  /** Scratch `new_flow` record that `adopt` fills for a flow that the eBPF program has not reported. */
  readonly #adopted = new Int32Array(NEW_FLOW.words);
  /** True if the last `read` lost `NEW_FLOW_BEGUN` records, which also report FINs and RSTs. */
  #mayLackEnds = false;

  readonly #begin = (words: Int32Array, at: number): void => {
    const entry = this.#find(words, at);
    if (entry !== NOT_FOUND && this.#isOfFormerConnection(entry, words, at)) return;
    if (words[at + NEW_FLOW.is_end] === 1) {
      if (entry !== NOT_FOUND) this.#flows.mark(entry, CLOSED);
      return;
    }
    if (this.#isOutdated(words, at)) return;
    if (entry === NOT_FOUND) {
      if (2 * this.#flows.sizeOf(UNTRUSTED) < this.#flows.quotaOf(UNTRUSTED)) this.#insert(this.#header, words, at);
    } else if (startsTcpFlow(this.#header)) {
      const member = this.#memberOf(words, at);
      const [isn, now] = [words[at + NEW_FLOW.isn]!, words[at + NEW_FLOW.now]!];
      if (member !== NOT_FOUND) this.#handshakes.begin(entry, this.#header, member, isn, now, true);
    }
  };

  readonly #confirm = (words: Int32Array, at: number): void => {
    const flows = this.#flows;
    const now = words[at + NEW_FLOW.now]!;
    let entry = this.#find(words, at);
    if (this.#isOutdated(words, at)) return;
    if (entry === NOT_FOUND) entry = this.#insert(this.#header, words, at);
    // The pipeline may have chosen another member at the same time. Its entry wins, also in the eBPF program.
    if (entry === NOT_FOUND || flows.member(entry) !== this.#memberOf(words, at)) return;
    flows.confirm(entry, now);
    if ((this.#header.tcpFlags & TCP_RST) !== 0) flows.unmark(entry, HAS_OPENED); // a reset completes no handshake
    if (this.#mayLackEnds && this.#kernel.pending.isClosed(flows.index.tableHashAt(entry))) flows.mark(entry, CLOSED);
    this.#fastpath.exempt(entry); // the program does not handle connections that FastPath may redirect
    flows.handOver(entry, now);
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

  /** Adds the flows that the program has reported since the last call. */
  read(): void {
    this.#mayLackEnds = this.#kernel.drainNewFlows(NEW_FLOW_BEGUN, this.#begin);
    this.#kernel.drainNewFlows(NEW_FLOW_CONFIRMED, this.#confirm);
  }

  /** Creates an entry for a UDP flow that is only pending in the kernel. Returns the entry, or `NOT_FOUND`. */
  adopt(hash: number, header: PacketHeader, vipId: number, ports: number): number {
    const record = this.#adopted;
    const id = NEW_FLOW.id;
    const tableHash = this.#flows.index.tableHashOf(header, vipId, ports, PROTOCOL_UDP);
    record[id + ID.ports] = ports;
    record[id + ID.protocol] = PROTOCOL_UDP;
    record[id + ID.vip_id] = vipId;
    record[id + ID.hash] = hash;
    return this.#kernel.pending.readDatagrams(tableHash, record) ? this.#insert(header, record, 0) : NOT_FOUND;
  }

  /** True if the eBPF program has since redispatched the record's flow (`mux-returns.h`, B3). Call `#find` first. */
  #isOutdated(words: Int32Array, at: number): boolean {
    const [vipId, ports] = [words[at + NEW_FLOW.id + ID.vip_id]!, words[at + NEW_FLOW.id + ID.ports]!];
    const tableHash = this.#flows.index.tableHashOf(this.#header, vipId, ports, this.#header.protocol);
    return this.#kernel.pending.hasLeft(tableHash, words[at + NEW_FLOW.binding + BINDING.member]!);
  }

  /** True if a newer connection has the entry's ports. Each CPU has its own ring, so its records may come first. */
  #isOfFormerConnection(entry: number, words: Int32Array, at: number): boolean {
    const [flows, tables] = [this.#flows, this.#tables];
    const port = words[at + NEW_FLOW.id + ID.ports]! & 0xffff;
    const rule = ruleOf(ownerOfPort(tables, flows.vipId(entry), flows.protocol(entry), port));
    if (rule === NOT_FOUND || !tables.rules.counts(rule)) return false; // the SYN cache may have an outdated record
    const tableHash = flows.index.tableHashAt(entry);
    if (words[at + NEW_FLOW.is_end] === 1) return tables.synCache.isOpenAt(tableHash, flows.member(entry));
    return tables.synCache.hasOtherIsn(tableHash, words[at + NEW_FLOW.isn]!);
  }

  /** Returns the entry of the record's flow, or `NOT_FOUND`. Fills `#header`. */
  #find(words: Int32Array, at: number): number {
    const header = this.#header;
    const id = at + NEW_FLOW.id;
    header.source0 = words[id + ID.source]!;
    header.source1 = words[id + ID.source + 1]!;
    header.source2 = words[id + ID.source + 2]!;
    header.source3 = words[id + ID.source + 3]!;
    header.protocol = words[id + ID.protocol]!;
    header.tcpFlags = words[at + NEW_FLOW.tcp_flags]!;
    const ports = words[id + ID.ports]!;
    return this.#flows.index.find(header, words[id + ID.vip_id]!, ports, header.protocol);
  }

  /** Returns the member slot of the record's flow. `NOT_FOUND`: inbound NAT to an unknown DIP, or no free slot. */
  #memberOf(words: Int32Array, at: number): number {
    const member = words[at + NEW_FLOW.binding + BINDING.member]!;
    return member === PINNED ? this.#tables.pinnedMember(words[at + NEW_FLOW.binding + BINDING.generation]!) : member;
  }

  /** Returns a new entry for the record. `header` has the client's address. `NOT_FOUND`: there is no room. */
  #insert(header: PacketHeader, words: Int32Array, at: number): number {
    const member = this.#memberOf(words, at);
    if (member === NOT_FOUND) return NOT_FOUND;
    const id = at + NEW_FLOW.id;
    const binding = at + NEW_FLOW.binding;
    const protocol = words[id + ID.protocol]!;
    const isPinned = words[binding + BINDING.member] === PINNED;
    const entry = this.#flows.insert(
      words[id + ID.hash]!,
      header,
      words[id + ID.vip_id]!,
      words[id + ID.ports]!,
      protocol,
      member,
      isPinned ? this.#tables.members.generation(member, protocol) : words[binding + BINDING.generation]!,
      words[at + NEW_FLOW.idle_class]!,
      words[at + NEW_FLOW.now]!,
    );
    if (entry !== NOT_FOUND) this.#flows.setIsn(entry, words[at + NEW_FLOW.isn]!);
    return entry;
  }
}
