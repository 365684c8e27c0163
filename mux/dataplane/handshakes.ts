/**
 * Handles SYNs whose five-tuple already has an entry in the flow table. Such a SYN begins a new connection, or is a
 * late copy, or is forged. A MUX sees one direction only and cannot tell at once. The client's next segments show it:
 *
 *     SYN, and the pool selects another member -> to that member, stored as the *successor* of the open connection
 *         a segment that follows this SYN      -> the successor takes over the entry
 *         a reset, if closed or not yet opened -> to the successor (H4)
 *         any other segment                    -> to the member of the open connection
 *
 * The successor is an untrusted entry of its own, so it ends like any other handshake that is never completed.
 *
 * Invariants
 * (H1) A SYN alone never moves an open connection (RFC 5961 §4). After a FIN or a RST, see `answered`.
 * (H2) Copies of a SYN go to one member for as long as it takes new connections.
 * (H3) A member that takes no new connections gets no SYN.
 * (H4) A backend that still has an old connection with these ports answers the SYN with an ACK. The client's reset must
 *      reach that backend, or every copy of the SYN meets the same old connection (RFC 9293 §3.5.1).
 * (H5) A handshake that the pipeline forwards also becomes a pending flow in the kernel. A flood evicts its untrusted
 *      entry within a round trip, and second chance does not find a member that has left the pool.
 * (H6) A late SYN of a closed connection does not replace its successor.
 * (H7) A SYN with a new ISN, or after a close, clears `HAS_OPENED`. The client's next segment or a host's report sets
 *      it. In between, a copy of the SYN may go to another member, and becomes a successor. If the client chooses
 *      another member than the MUX, second chance finds it (C7 and C9 in `agent/dataplane/second-chance.ts`).
 */
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import { TCP_FIN, TCP_RST } from "../../lib/packet/tcp.js";
import { CLASS_SHIFT } from "./flow-record.js";
import { CLOSED, type FlowTable, HANDED_OVER, HAS_OPENED, HAS_SUCCESSOR } from "./flow-table.js";
import type { KernelTables } from "./offload/kernel-tables.js";
import type { MemberTable } from "./members.js";

/** Number of bytes that a client may send before its first segments are acknowledged: an unscaled window. */
export const FIRST_BYTES_MAX = 65_535;
/** Marks a successor whose old connection has had a segment since the SYN. Successors do not use this bit otherwise. */
const OLD_GOES_ON = HAS_OPENED;

export class Handshakes {
  readonly #flows: FlowTable;
  readonly #members: MemberTable;
  readonly #kernel: Pick<KernelTables, "pending"> | null;

  constructor(flows: FlowTable, members: MemberTable, kernel: Pick<KernelTables, "pending"> | null) {
    this.#kernel = kernel;
    this.#flows = flows;
    this.#members = members;
  }

  /** Returns the member that got an earlier copy of this SYN (H2), or `NOT_FOUND`. */
  memberOfSyn(entry: number, header: PacketHeader, sequence: number): number {
    const successor = this.#flows.successorOf(entry, header);
    if (successor !== NOT_FOUND && this.#isCopy(successor, sequence)) return this.#flows.member(successor);
    return this.#isCopy(entry, sequence) ? this.#flows.member(entry) : NOT_FOUND;
  }

  /** True if the entry's connection or handshake is not closed, and no newer handshake has its ports. */
  isOpen(entry: number): boolean {
    return !this.#flows.has(entry, CLOSED | HAS_SUCCESSOR) && this.isValid(entry);
  }

  /** Moves a handshake that its member has not accepted to `member`. False: the flow table has no room for that. */
  move(entry: number, header: PacketHeader, member: number, sequence: number, now: number): boolean {
    const flows = this.#flows;
    if (flows.isn(entry) === sequence) flows.setIsn(entry, ~sequence); // else `begin` ignores it as a retransmission
    this.begin(entry, header, member, sequence, now);
    return flows.isLive(entry) && this.memberOfSyn(entry, header, sequence) === member;
  }

  /**
   * Records that a SYN with the five-tuple of `entry` went to `member`. `header` has the client's address. Returns the
   * entry if it now leads to this member, else `NOT_FOUND`. `isReport`: the eBPF program has forwarded the SYN at
   * the time `now`, and perhaps later segments. It clears `HAS_OPENED` of closed, offloaded flows itself.
   */
  begin(entry: number, header: PacketHeader, member: number, sequence: number, now: number, isReport = false): number {
    const flows = this.#flows;
    const generation = this.#members.generation(member, PROTOCOL_TCP);
    const isValid = this.isValid(entry);
    const former = flows.successorOf(entry, header);
    const oldGoesOn = former !== NOT_FOUND && flows.isn(former) === sequence && flows.has(former, OLD_GOES_ON);
    flows.dropSuccessor(entry, header);
    if (isValid && flows.member(entry) === member) {
      // A SYN neither makes the flow trusted nor extends its lifetime.
      const isn = flows.isn(entry);
      const isNew = (isn !== 0 && isn !== sequence) || (!isReport && flows.has(entry, CLOSED));
      const isLastPacket = !isReport || (flows.has(entry, HANDED_OVER) && ((now - flows.seenByKernel(entry)) | 0) > 0);
      if (isNew && isLastPacket) flows.unmark(entry, HAS_OPENED); // (H7)
      flows.setIsn(entry, sequence);
      return entry;
    }
    if (isValid && flows.isTrusted(entry)) {
      if (this.#isCopy(entry, sequence) && flows.has(entry, HAS_OPENED)) return NOT_FOUND; // (H1)
      const successor = flows.insertSuccessor(entry, header, member, generation, now);
      if (successor !== NOT_FOUND) flows.setIsn(successor, sequence);
      if (successor !== NOT_FOUND && oldGoesOn) flows.mark(successor, OLD_GOES_ON);
      // Without room for a successor, the SYN replaces the old connection only if the client has closed it.
      if (successor !== NOT_FOUND || !flows.has(entry, CLOSED)) return NOT_FOUND;
    }
    flows.restart(entry, member, generation, now);
    if (!flows.isLive(entry)) return NOT_FOUND; // the quota was full
    flows.setIsn(entry, sequence);
    return entry;
  }

  /** Also stores an untrusted entry as a pending flow (H5). Call it after forwarding a SYN. `hash`: the flow hash. */
  keep(entry: number, hash: number, idleClass: number): void {
    const flows = this.#flows;
    if (this.#kernel === null || flows.isTrusted(entry)) return;
    const word = flows.member(entry) | (idleClass << CLASS_SHIFT);
    this.#kernel.pending.store(flows.index.tableHashAt(entry), hash, word, flows.generation(entry));
  }

  /** Returns the member that gets a reset instead of a closed or unopened flow's own (H4), or `NOT_FOUND`. */
  memberOfReset(entry: number, header: PacketHeader, sequence: number): number {
    const flows = this.#flows;
    const successor = (header.tcpFlags & TCP_RST) === 0 ? NOT_FOUND : flows.successorOf(entry, header);
    if (successor === NOT_FOUND || !this.isValid(successor)) return NOT_FOUND;
    const isn = flows.isn(successor);
    const isOver = flows.has(entry, CLOSED) || (isn === flows.isn(entry) && !flows.has(entry, HAS_OPENED));
    return isOver && !this.#follows(entry, isn, sequence) ? flows.member(successor) : NOT_FOUND;
  }

  /** True for a copy of a closed connection's SYN, if its successor has another ISN (H6). */
  isLateSyn(entry: number, header: PacketHeader, sequence: number): boolean {
    const flows = this.#flows;
    const successor = flows.has(entry, CLOSED) ? flows.successorOf(entry, header) : NOT_FOUND;
    return successor !== NOT_FOUND && sequence === flows.isn(entry) && sequence !== flows.isn(successor);
  }

  /** True if `follow` must see a segment with these flags. */
  concerns(entry: number, tcpFlags: number): boolean {
    return (tcpFlags & (TCP_FIN | TCP_RST)) !== 0 || this.#flows.has(entry, HAS_SUCCESSOR);
  }

  /** Updates the entry for a segment that is no SYN. Call it before the entry's member is read. */
  follow(entry: number, header: PacketHeader, sequence: number, now: number): void {
    const flows = this.#flows;
    const successor = flows.successorOf(entry, header);
    if (successor !== NOT_FOUND && this.#follows(entry, flows.isn(successor), sequence))
      this.#takeOver(entry, successor, now);
    else if (successor !== NOT_FOUND && (header.tcpFlags & TCP_RST) === 0) flows.mark(successor, OLD_GOES_ON);
    if ((header.tcpFlags & (TCP_FIN | TCP_RST)) !== 0) flows.mark(entry, CLOSED);
  }

  /** Gives a closed, silent flow's entry to its successor at `member`, whose host reports that it has answered. */
  answered(entry: number, header: PacketHeader, member: number, now: number): void {
    const flows = this.#flows;
    const successor = flows.has(entry, CLOSED) ? flows.successorOf(entry, header) : NOT_FOUND;
    if (successor === NOT_FOUND || flows.isn(successor) === flows.isn(entry)) return; // none, or a late copy's
    if (flows.member(successor) === member && !flows.has(successor, OLD_GOES_ON)) this.#takeOver(entry, successor, now);
  }

  #takeOver(entry: number, successor: number, now: number): void {
    const flows = this.#flows;
    const [member, generation, isn] = [flows.member(successor), flows.generation(successor), flows.isn(successor)];
    flows.remove(successor); // first, so that its room is free
    flows.restart(entry, member, generation, now);
    flows.setIsn(entry, isn);
  }

  /**
   * True if a segment belongs to the connection whose SYN had the sequence number `isn`. While the former connection
   * may be open, only `isn` + 1 counts. Once it is closed, a later segment may also be the first to arrive.
   */
  #follows(entry: number, isn: number, sequence: number): boolean {
    const flows = this.#flows;
    const distance = (sequence - isn) | 0;
    if (!flows.has(entry, CLOSED)) return distance === 1;
    // If both connections have the same ISN, higher sequence numbers belong to the old, half-closed one.
    return distance >= 0 && distance <= (isn === flows.isn(entry) ? 1 : FIRST_BYTES_MAX);
  }

  /** True for a retransmitted SYN. Never after a close: some small TCP stacks use one ISN for every connection. */
  #isCopy(entry: number, sequence: number): boolean {
    return this.#flows.isn(entry) === sequence && !this.#flows.has(entry, CLOSED) && this.isValid(entry);
  }

  /** True if the entry, of any protocol, still leads to its member. */
  isValid(entry: number): boolean {
    return this.#members.isValid(this.#flows.member(entry), this.#flows.generation(entry), this.#flows.protocol(entry));
  }
}
