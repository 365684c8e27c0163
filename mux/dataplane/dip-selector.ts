/**
 * Finds the DIP of a packet to a VIP, by the owner of its port, or by the flow of a rule that was removed. A rule
 * selects the DIP by flow table, stick table and Maglev table.
 *
 * Invariants
 * (S1) A TCP flow first seen in mid-stream gets no entry: second chance may find it at its slot's former owner.
 * (S2) When a rule gets another pool, a flow first seen in mid-stream may belong to the former pool. Its segments are
 *      dropped for a second. Its host reports the flow in that time, and the client retransmits.
 * (S3) In a flood, a new flow gets no entry if its next packets find the same DIP without one.
 */
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import { DISTRIBUTION_FIVE_TUPLE } from "../../lib/dataplane/flow-hash.js";
import { MEMBER_ENDED } from "../../lib/dataplane/mux-items.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import {
  INBOUND_NAT,
  kindOf,
  NO_OWNER,
  ownerOfPort,
  ruleOf,
  SNAT_RANGE,
  targetOf,
} from "../../lib/dataplane/port-owner.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { FAULT, NO_FAULT } from "../../lib/packet/fault.js";
import { createPacketHeader, type PacketHeader } from "../../lib/packet/header.js";
import { isEcho, isEchoReply, isIcmpError } from "../../lib/packet/icmp.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { isIcmp, startsTcpFlow } from "../../lib/packet/parse.js";
import { isAboutReceiver, parseQuoted, reverseFlow } from "../../lib/packet/quoted.js";
import { tagOf, TO_OWNER } from "../../lib/packet/backend-tag.js";
import { TCP_ACK, TCP_FIN, TCP_RST, TCP_SEQUENCE } from "../../lib/packet/tcp.js";
import type { Encapsulator } from "./encapsulator.js";
import type { Fastpath } from "./fastpath.js";
import { CLOSED, type FlowTable, HAS_SUCCESSOR } from "./flow-table.js";
import type { Handshakes } from "./handshakes.js";
import type { PinnedFlows } from "./pinned-flows.js";
import type { MuxTables } from "./tables.js";

export const NO_TAG = -1;
/** Returned instead of a DIP slot for an echo request that the MUX handles itself. */
export const OWN_ECHO = 2 ** 30 - 1;

export interface DipSelectorParts {
  readonly tables: MuxTables;
  readonly flows: FlowTable;
  readonly handshakes: Handshakes;
  readonly pinned: PinnedFlows;
  readonly fastpath: Fastpath;
  readonly encapsulator: Encapsulator;
  /** Header of the current packet. The pipeline fills it. */
  readonly header: PacketHeader;
}

export class DipSelector {
  /** Entry of the flow table that named the DIP of the last packet, or `NOT_FOUND`. */
  entry = NOT_FOUND;
  /** Entry in which the last packet is counted: its flow's, even if just created; or `NOT_FOUND`. */
  countedEntry = NOT_FOUND;
  /** Rule that the last packet matched. Valid only if `entry` is set. */
  rule = NOT_FOUND;
  /** Backend tag for the last packet's outer header (`lib/packet/backend-tag.ts`), or `NO_TAG`. */
  tag = NO_TAG;
  /** Hash for the last packet's outer header: the flow hash, or the cheaper table hash for a reply to a SNAT port. */
  tunnelHash = 0;
  /** Flow hash of the last ICMP message: the hash of the flow that it quotes, or of its own identifier. */
  icmpHash = 0;
  readonly #tables: MuxTables;
  readonly #flows: FlowTable;
  readonly #handshakes: Handshakes;
  readonly #pinned: PinnedFlows;
  readonly #fastpath: Fastpath;
  readonly #encapsulator: Encapsulator;
  readonly #header: PacketHeader;
  readonly #quoted = createPacketHeader();

  constructor({ tables, flows, handshakes, pinned, fastpath, encapsulator, header }: DipSelectorParts) {
    this.#tables = tables;
    this.#flows = flows;
    this.#handshakes = handshakes;
    this.#pinned = pinned;
    this.#fastpath = fastpath;
    this.#encapsulator = encapsulator;
    this.#header = header;
  }

  /** Returns the DIP slot for the parsed packet, or the complement of a drop reason's number. */
  select(batch: PacketBatch, vipId: number, ports: number, hash: number, now: number, out: PacketBatch): number {
    const tables = this.#tables;
    this.entry = NOT_FOUND;
    this.countedEntry = NOT_FOUND;
    this.tag = NO_TAG;
    this.tunnelHash = hash;
    const { protocol, destinationPort } = this.#header;
    const owner = ownerOfPort(tables, vipId, protocol, destinationPort);
    switch (kindOf(owner)) {
      case INBOUND_NAT:
        return this.#toNatPort(batch, targetOf(owner), vipId, ports, hash, now);
      case SNAT_RANGE:
        this.tunnelHash = this.#tableHash(vipId, ports);
        return orNoDip(tables.dips.find(targetOf(owner)));
      case NO_OWNER:
        if (protocol !== PROTOCOL_TCP && protocol !== PROTOCOL_UDP) return ~FAULT.unsupported_protocol;
        return this.#withoutRule(batch, vipId, ports, hash, now, out);
      default:
        return this.#named(targetOf(owner), this.#balance(batch, targetOf(owner), vipId, ports, hash, now, out));
    }
  }

  /** Tags a sticky client's SYN or datagram with its DIP, which a host cannot find by the hash. Returns `target`. */
  #named(rule: number, target: number): number {
    const { rules, dips } = this.#tables;
    const header = this.#header;
    if (target < 0 || this.tag !== NO_TAG || !rules.sticks(rule)) return target;
    if (header.protocol === PROTOCOL_UDP || startsTcpFlow(header)) this.tag = tagOf(dips.dipId(target));
    return target;
  }

  #toNatPort(batch: PacketBatch, dipId: number, vipId: number, ports: number, hash: number, now: number): number {
    const header = this.#header;
    const sequence = this.#sequence(batch);
    const known = this.#flows.find(hash, header, vipId, ports, header.protocol);
    const ofReset = known === NOT_FOUND ? NOT_FOUND : this.#handshakes.memberOfReset(known, header, sequence);
    if (ofReset !== NOT_FOUND) return this.#tables.members.dipSlot[ofReset]!; // a valid member
    const isSpared = known === NOT_FOUND && this.#isInFlood(vipId, ports, hash) && this.#tables.floods.spares(vipId);
    const entry = isSpared ? NOT_FOUND : this.#pinned.toDip(hash, header, vipId, ports, dipId, sequence, now);
    return entry === NOT_FOUND ? orNoDip(this.#tables.dips.find(dipId)) : this.#byEntry(entry);
  }

  /** True if the VIP is flooded, and the parsed packet belongs to no pending flow of the kernel. */
  #isInFlood(vipId: number, ports: number, hash: number): boolean {
    const { floods } = this.#tables;
    return floods.has(vipId) && !floods.isPending(this.#tableHash(vipId, ports), hash, this.#header.protocol);
  }

  /** True if `member` is not the one that the hash selects, so that the flow may need an entry to reach it again. */
  #isDispatched(member: number, rule: number, slotHash: number): boolean {
    const { rules } = this.#tables;
    if (member !== this.#tables.memberByHash(rule, slotHash)) return true;
    return rules.dispatches(rule) && member !== rules.pool(rule).select(slotHash);
  }

  /** True if a new flow to its slot's owner needs no entry in a flood (S3). Flows from VIPs need one for FastPath. */
  #needsNoEntry(rule: number, vipId: number): boolean {
    const { floods, rules, vips } = this.#tables;
    const { protocol, source0, source1, source2, source3 } = this.#header;
    const isFromVip = protocol === PROTOCOL_TCP && vips.find(source0, source1, source2, source3) !== NOT_FOUND;
    return floods.spares(vipId) && !rules.isMoved(rule) && !isFromVip;
  }

  /**
   * Handles a packet to a port that no rule has. If the flow began under a rule that has been removed, a TCP client
   * gets a reset. Resets from the client are still forwarded, so that the backend ends the connection, too.
   */
  #withoutRule(batch: PacketBatch, vipId: number, ports: number, hash: number, now: number, out: PacketBatch): number {
    const header = this.#header;
    const entry = this.#pinned.find(hash, header, vipId, ports, this.#sequence(batch), now);
    if (entry === NOT_FOUND) return ~DROP.no_rule;
    if (header.protocol === PROTOCOL_TCP) {
      if ((header.tcpFlags & TCP_RST) !== 0) return this.#byEntry(entry);
      this.#encapsulator.reset(batch, header, now, out);
    }
    return ~DROP.rule_removed;
  }

  /** Returns the TCP sequence number of the parsed packet; 0 for other protocols. */
  #sequence(batch: PacketBatch): number {
    const { protocol, transportOffset } = this.#header;
    return protocol === PROTOCOL_TCP ? batch.view.getInt32(transportOffset + TCP_SEQUENCE) : 0;
  }

  #byEntry(entry: number): number {
    this.entry = entry;
    return orNoDip(this.#tables.members.dipSlot[this.#flows.member(entry)]!); // the entry is in use
  }

  /** As `select`, for a packet of a rule: by flow table and Maglev table. */
  #balance(
    batch: PacketBatch,
    rule: number,
    vipId: number,
    ports: number,
    hash: number,
    now: number,
    out: PacketBatch,
  ): number {
    const { members, rules, synCache } = this.#tables;
    const flows = this.#flows;
    const header = this.#header;
    const { protocol, tcpFlags } = header;
    const isTcp = protocol === PROTOCOL_TCP;
    const isFirst = startsTcpFlow(header);
    this.rule = rule;
    let entry = flows.find(hash, header, vipId, ports, protocol);
    if (entry !== NOT_FOUND && flows.has(entry, CLOSED) && rules.counts(rule)) {
      this.#recoverSuccessor(entry, vipId, ports, now);
      if (!flows.isLive(entry)) entry = NOT_FOUND; // the flow table had no room for the successor
    }
    if (entry !== NOT_FOUND && !isFirst) {
      const ofReset = isTcp ? this.#handshakes.memberOfReset(entry, header, this.#sequence(batch)) : NOT_FOUND;
      if (ofReset !== NOT_FOUND) return members.dipSlot[ofReset]!; // a valid member
      if (isTcp && (tcpFlags & TCP_RST) !== 0 && rules.counts(rule) && this.#handshakes.isValid(entry)) {
        const isLate = synCache.isLateReset(this.#tableHash(vipId, ports), this.#sequence(batch), flows.member(entry));
        if (isLate) return this.#byEntry(entry);
      }
      if (isTcp && this.#handshakes.concerns(entry, tcpFlags))
        this.#handshakes.follow(entry, header, this.#sequence(batch), now);
      const member = flows.member(entry);
      if (flows.generation(entry) === members.generation(member, protocol)) {
        const dipSlot = members.dipSlot[member]!;
        if (dipSlot !== NOT_FOUND) {
          this.entry = entry;
          this.countedEntry = entry;
          flows.confirm(entry, now);
          if (rules.counts(rule))
            synCache.follow(
              this.#tableHash(vipId, ports),
              tcpFlags,
              this.#sequence(batch),
              member,
              flows.has(entry, HAS_SUCCESSOR),
            );
          if ((tcpFlags & (TCP_ACK | TCP_RST | TCP_FIN)) === TCP_ACK && isTcp)
            this.#fastpath.segment(entry, header, rule, dipSlot, now, out);
          return dipSlot;
        }
      } else if (isTcp && members.resets[member] === 1) {
        // The entry stays until a SYN or its idle time. Without it, the next segment would count as first seen in
        // mid-stream and reach its old DIP (S1).
        this.#encapsulator.reset(batch, header, now, out);
        if (members.state[member] !== MEMBER_ENDED) return ~DROP.probe_down_reset;
        return rules.pool(rule).item?.active === undefined ? ~DROP.drain_ended : ~DROP.not_active;
      }
    }
    const slotHash = this.#tables.slotHash(header, rule, ports, hash);
    if (isFirst && entry !== NOT_FOUND && this.#handshakes.isLateSyn(entry, header, this.#sequence(batch)))
      return this.#forLateSyn(entry, slotHash);
    const isInFlood = entry === NOT_FOUND && (isFirst || !isTcp) && this.#isInFlood(vipId, ports, hash);
    const counts = rules.counts(rule) && !isInFlood;
    let member = isFirst
      ? this.#memberForSyn(entry, this.#tableHash(vipId, ports), slotHash, this.#sequence(batch), counts)
      : this.#tables.memberByHash(rule, slotHash);
    if (member === NOT_FOUND && isTcp && !isFirst) member = rules.pool(rule).selectResting(hash);
    if (member === NOT_FOUND) {
      const { item } = rules.pool(rule);
      if (isTcp && !isFirst && item?.active !== undefined) this.#encapsulator.reset(batch, header, now, out);
      else if (item?.rejects === true) this.#encapsulator.reject(batch, header, now, out);
      return ~DROP.no_dip;
    }
    const dipSlot = members.dipSlot[member]!;
    if (dipSlot === NOT_FOUND) return ~DROP.no_dip;
    if (isTcp && !isFirst) {
      if (entry !== NOT_FOUND) flows.release(entry); // stale
      if (rules.isMoved(rule)) return ~DROP.rule_moved; // (S2)
      return dipSlot; // (S1)
    }
    if (isInFlood && !this.#isDispatched(member, rule, slotHash) && this.#needsNoEntry(rule, vipId)) return dipSlot;
    const generation = members.generation(member, protocol);
    const former = entry;
    const reopens = entry !== NOT_FOUND && flows.has(entry, CLOSED);
    if (entry === NOT_FOUND) {
      const idleClass = rules.idleClasses[rule]!;
      entry = flows.insert(hash, header, vipId, ports, protocol, member, generation, idleClass, now);
      if (isFirst && entry !== NOT_FOUND) flows.setIsn(entry, this.#sequence(batch));
    } else if (isFirst) {
      entry = this.#handshakes.begin(entry, header, member, this.#sequence(batch), now);
    } else if (flows.member(entry) !== member || flows.generation(entry) !== generation) {
      flows.restart(entry, member, generation, now);
    }
    if (isFirst && entry !== NOT_FOUND) this.#handshakes.keep(entry, hash, rules.idleClasses[rule]!);
    if (isFirst && rules.counts(rule)) {
      const moves = former !== NOT_FOUND && flows.isLive(former) && flows.member(former) !== member;
      synCache.begin(this.#tableHash(vipId, ports), this.#sequence(batch), member, generation, moves, reopens);
    }
    this.countedEntry = entry;
    return dipSlot;
  }

  /** Restores a closed flow's successor from the SYN cache, if its report was lost or a flood has evicted it. */
  #recoverSuccessor(entry: number, vipId: number, ports: number, now: number): void {
    const flows = this.#flows;
    if (flows.has(entry, HAS_SUCCESSOR) && flows.successorOf(entry, this.#header) !== NOT_FOUND) return;
    const rival = this.#tables.synCache.rival(this.#tableHash(vipId, ports), flows.member(entry));
    if (rival !== null && this.#tables.members.isValid(rival.member, rival.generation, PROTOCOL_TCP))
      this.#handshakes.begin(entry, this.#header, rival.member, rival.sequence, now);
  }

  /** As `select`, for a late SYN. It changes no state, and goes to its former member if that takes new flows (H3). */
  #forLateSyn(entry: number, slotHash: number): number {
    const { rules, members } = this.#tables;
    const former = this.#flows.member(entry);
    const stays = this.#handshakes.isValid(entry) && rules.pool(this.rule).takesFlows(former);
    const member = stays ? former : this.#tables.memberByHash(this.rule, slotHash);
    return member === NOT_FOUND ? ~DROP.no_dip : orNoDip(members.dipSlot[member]!); // a valid member
  }

  /** Returns the member slot for a SYN to `rule`, or `NOT_FOUND`. Sets `tag`. `counts`: use least connections. */
  #memberForSyn(entry: number, tableHash: number, slotHash: number, sequence: number, counts: boolean): number {
    const { rules, members, loads, synCache } = this.#tables;
    const { rule } = this;
    const pool = rules.pool(rule);
    const owner = pool.select(slotHash);
    let member = counts ? synCache.memberOfCopy(tableHash, sequence) : NOT_FOUND;
    if (member === NOT_FOUND && entry !== NOT_FOUND)
      member = this.#handshakes.memberOfSyn(entry, this.#header, sequence);
    const isCopy = member !== NOT_FOUND && pool.takesFlows(member);
    if (!rules.dispatches(rule)) return isCopy ? member : this.#tables.memberByHash(rule, slotHash);
    const ruleBit = rules.ruleBits[rule]!;
    if (!isCopy) {
      // With least connections, a SYN stays at the member of its flow entry if that connection is open, or if moving
      // would evict another flow's rival from the SYN cache. The kernel does the same (C5 in `mux-choose.h`).
      const stays =
        counts && entry !== NOT_FOUND && (this.#handshakes.isOpen(entry) || synCache.hasOtherRival(tableHash));
      member = stays ? this.#flows.member(entry) : NOT_FOUND;
      if (!stays || !pool.takesFlows(member) || !loads.isReady(member, slotHash, ruleBit))
        member = this.#tables.dispatchedMember(rule, slotHash, counts);
    }
    this.tag = member === owner ? TO_OWNER : tagOf(members.dipId(member));
    return member;
  }

  /** Returns the hash that indexes the parsed packet's flow in the flow table, the pending flows and the SYN cache. */
  #tableHash(vipId: number, ports: number): number {
    return this.#flows.index.tableHashOf(this.#header, vipId, ports, this.#header.protocol);
  }

  /**
   * Finds the DIP of an ICMP message. An error goes to the DIP of the flow that it quotes, an echo reply to the DIP
   * whose SNAT range has its identifier. Returns the DIP slot, the complement of a drop reason's number, or `NOT_FOUND`
   * if no flow matches an error, or `OWN_ECHO`. Sets `icmpHash`.
   */
  selectIcmp(batch: PacketBatch, vipId: number, now: number, out: PacketBatch): number {
    const { hasher, snat, dips } = this.#tables;
    const header = this.#header;
    if (isIcmpError(header)) {
      const quoted = this.#quoted;
      if (parseQuoted(batch.view, header, quoted) !== NO_FAULT || !isAboutReceiver(header, quoted))
        return ~DROP.icmp_unmatched;
      reverseFlow(quoted);
      const quotedPorts = (quoted.sourcePort << 16) | quoted.destinationPort;
      this.icmpHash = hasher!.header(quoted, quotedPorts, quoted.protocol, DISTRIBUTION_FIVE_TUPLE);
      return this.#selectQuoted(vipId, quotedPorts, this.icmpHash);
    }
    const hash = hasher!.header(header, header.icmpId, header.protocol, DISTRIBUTION_FIVE_TUPLE);
    this.icmpHash = hash;
    const dipId = isEchoReply(header) ? snat.find(vipId, PROTOCOL_UDP, header.icmpId) : 0;
    if (dipId !== 0) return orNoDip(dips.find(dipId));
    const rule = ruleOf(ownerOfPort(this.#tables, vipId, header.protocol, 0));
    const answers = isEcho(header) && !isEchoReply(header) ? this.#tables.answers.get(vipId) : undefined;
    if (answers !== undefined && (rule === NOT_FOUND || !answers.ping)) return OWN_ECHO;
    return rule === NOT_FOUND ? ~DROP.no_rule : this.#balance(batch, rule, vipId, header.icmpId, hash, now, out);
  }

  /** Returns the DIP slot of the flow in `#quoted`, or `NOT_FOUND`. Changes nothing in the flow table. */
  #selectQuoted(vipId: number, ports: number, hash: number): number {
    const { rules, snat, dips, members } = this.#tables;
    const quoted = this.#quoted;
    const { protocol, destinationPort } = quoted;
    if (isIcmp(quoted)) {
      const dipId = snat.find(vipId, PROTOCOL_UDP, quoted.icmpId); // the error is about a ping of a DIP
      return dipId === 0 ? NOT_FOUND : dips.find(dipId);
    }
    const entry = this.#flows.find(hash, quoted, vipId, ports, protocol);
    if (entry !== NOT_FOUND) {
      const member = this.#flows.member(entry);
      if (this.#flows.generation(entry) === members.generation(member, protocol)) return members.dipSlot[member]!;
    }
    const owner = ownerOfPort(this.#tables, vipId, protocol, destinationPort);
    const rule = ruleOf(owner);
    if (rule === NOT_FOUND) return owner === NO_OWNER ? NOT_FOUND : dips.find(targetOf(owner));
    let member = this.#tables.memberByHash(rule, this.#tables.slotHash(quoted, rule, ports, hash));
    // the same fallback as `#balance` uses for a segment in mid-stream
    if (member === NOT_FOUND && protocol === PROTOCOL_TCP) member = rules.pool(rule).selectResting(hash);
    return member === NOT_FOUND ? NOT_FOUND : members.dipSlot[member]!;
  }
}

const orNoDip = (dipSlot: number): number => (dipSlot === NOT_FOUND ? ~DROP.no_dip : dipSlot);
