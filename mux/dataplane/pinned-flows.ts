/**
 * Flows that keep their DIP whatever the rules say: flows of inbound NAT, flows whose rule has been removed, and stray
 * flows that hosts report (`lib/dataplane/stray-flows.ts`). They have ordinary entries in the flow table.
 */
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import { FASTPATH_ADDRESS } from "../../lib/dataplane/fastpath-message.js";
import { DISTRIBUTION_FIVE_TUPLE } from "../../lib/dataplane/flow-hash.js";
import type { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import {
  dipOfStrayFlows,
  disownsFlows,
  readStrayFlows,
  STRAY_FLOWS_PORT,
  type StrayFlow,
} from "../../lib/dataplane/stray-flows.js";
import { TokenBucket } from "../../lib/dataplane/token-bucket.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import { createPacketHeader, type PacketHeader } from "../../lib/packet/header.js";
import { innerLength, innerOffset, tunnelledFamily } from "../../lib/packet/tunnel.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { parsePacket, startsTcpFlow } from "../../lib/packet/parse.js";
import type { Fastpath } from "./fastpath.js";
import { type FlowTable, TRUSTED } from "./flow-table.js";
import type { Handshakes } from "./handshakes.js";
import type { MuxTables } from "./tables.js";

/** Maximum number of messages checked per second. A thousand hosts with a million stray flows send half as many. */
const CHECKS_PER_SECOND = 1_000;

/** A flow in a message of a host. `entry`: its valid entry in the flow table, or `NOT_FOUND`. */
interface Reported {
  readonly vipSlot: number;
  readonly ports: number;
  readonly hash: number;
  readonly entry: number;
}

export class PinnedFlows {
  readonly #tables: MuxTables;
  readonly #flows: FlowTable;
  readonly #handshakes: Handshakes;
  readonly #fastpath: Pick<Fastpath, "hostKey" | "exempt">;
  readonly #checks = new TokenBucket(CHECKS_PER_SECOND, CHECKS_PER_SECOND);
  /** Clients can cause these messages, so they must not use up the checks of the others. */
  readonly #disowningChecks = new TokenBucket(CHECKS_PER_SECOND, CHECKS_PER_SECOND);
  readonly #message = createPacketHeader();
  readonly #flow = createPacketHeader();

  constructor(
    tables: MuxTables,
    flows: FlowTable,
    handshakes: Handshakes,
    fastpath: Pick<Fastpath, "hostKey" | "exempt">,
  ) {
    this.#tables = tables;
    this.#flows = flows;
    this.#handshakes = handshakes;
    this.#fastpath = fastpath;
  }

  /**
   * Returns the entry of the packet's flow. `NOT_FOUND`: the flow has no valid entry, or the packet begins a
   * connection. `sequence`: number of a TCP segment.
   */
  find(hash: number, header: PacketHeader, vipId: number, ports: number, sequence: number, now: number): number {
    if (startsTcpFlow(header)) return NOT_FOUND;
    const { protocol, tcpFlags } = header;
    const entry = this.#flows.find(hash, header, vipId, ports, protocol);
    if (entry === NOT_FOUND) return NOT_FOUND;
    if (protocol === PROTOCOL_TCP && this.#handshakes.concerns(entry, tcpFlags))
      this.#handshakes.follow(entry, header, sequence, now);
    if (!this.#isValid(entry)) return NOT_FOUND;
    this.#flows.confirm(entry, now);
    this.#fastpath.exempt(entry);
    return entry;
  }

  /**
   * Returns the entry for a packet of inbound NAT. A known flow keeps its DIP, and a new one goes to `dipId`.
   * `NOT_FOUND`: the packet goes to `dipId` without an entry.
   */
  toDip(
    hash: number,
    header: PacketHeader,
    vipId: number,
    ports: number,
    dipId: number,
    sequence: number,
    now: number,
  ): number {
    const entry = this.find(hash, header, vipId, ports, sequence, now);
    return entry === NOT_FOUND ? this.#pin(hash, header, vipId, ports, dipId, sequence, now) : entry;
  }

  #isValid(entry: number): boolean {
    const flows = this.#flows;
    return this.#tables.members.isValid(flows.member(entry), flows.generation(entry), flows.protocol(entry));
  }

  /** Gives an entry to a packet that begins a connection, or whose flow has no valid one. */
  #pin(
    hash: number,
    header: PacketHeader,
    vipId: number,
    ports: number,
    dipId: number,
    sequence: number,
    now: number,
  ): number {
    const { members, dips } = this.#tables;
    const flows = this.#flows;
    const dipSlot = dips.find(dipId);
    const member = dipSlot === NOT_FOUND ? NOT_FOUND : members.pin(dipId, dipSlot);
    if (member === NOT_FOUND) return NOT_FOUND;
    const { protocol } = header;
    const generation = members.generation(member, protocol);
    const entry = flows.find(hash, header, vipId, ports, protocol);
    if (entry === NOT_FOUND) {
      const added = flows.insert(hash, header, vipId, ports, protocol, member, generation, TRUSTED, now);
      if (added !== NOT_FOUND) flows.setOpening(added, sequence);
      return added;
    }
    if (startsTcpFlow(header)) return this.#handshakes.begin(entry, header, member, sequence, now);
    flows.restart(entry, member, generation, now);
    return flows.isLive(entry) ? entry : NOT_FOUND; // the quota was full
  }

  /**
   * Handles a packet to this MUX whose source is no MUX. Returns `NO_FAULT` for a valid message of a host, else the
   * number of a drop reason.
   */
  receive(batch: PacketBatch, outer: PacketHeader, now: number): number {
    const inner = this.#message;
    const { offset, totalBytes } = outer;
    const isMessage =
      tunnelledFamily(batch.view, outer) === 4 &&
      parsePacket(batch.view, innerOffset(outer), innerLength(outer), inner) === NO_FAULT &&
      inner.protocol === PROTOCOL_UDP &&
      inner.destination3 === FASTPATH_ADDRESS &&
      inner.destinationPort === STRAY_FLOWS_PORT;
    if (!isMessage) return DROP.unknown_peer;
    const { dips } = this.#tables;
    const bytes = batch.arena.subarray(inner.payloadOffset, offset + totalBytes);
    const isDisowning = disownsFlows(bytes);
    if (!(isDisowning ? this.#disowningChecks : this.#checks).take(now)) return DROP.peer_limit;
    const dipSlot = dips.find(dipOfStrayFlows(bytes));
    const key = dipSlot === NOT_FOUND ? null : this.#fastpath.hostKey(dips.hostIds[dipSlot]!);
    if (key === null) return DROP.peer_early;
    const named = readStrayFlows(bytes, key);
    if (named === null) return DROP.peer_forged;
    let verdict = NO_FAULT;
    for (const flow of named) {
      const found = this.#find(flow);
      if (found === null) continue;
      if (isDisowning) this.#release(found, dipSlot);
      else if (!this.#learn(found, dipSlot, now)) verdict = DROP.peer_forged;
    }
    return verdict;
  }

  /** Looks for a reported flow, and puts it into `#flow`. Null: its VIP is not known. */
  #find({ remote, vip, remotePort, vipPort, protocol }: StrayFlow): Reported | null {
    const { vips, hasher } = this.#tables;
    const vipSlot = vips.find(...vip);
    if (vipSlot === NOT_FOUND || hasher === null) return null;
    const header = this.#flow;
    header.protocol = protocol;
    [header.source0, header.source1, header.source2, header.source3] = remote;
    [header.destination0, header.destination1, header.destination2, header.destination3] = vip;
    const ports = (remotePort << 16) | vipPort;
    const hash = hasher.header(header, ports, protocol, DISTRIBUTION_FIVE_TUPLE);
    const entry = this.#flows.find(hash, header, vips.vipId(vipSlot), ports, protocol);
    return { vipSlot, ports, hash, entry: entry !== NOT_FOUND && this.#isValid(entry) ? entry : NOT_FOUND };
  }

  /** Adds an entry for a stray flow that has no valid one (T2). False: its VIP is another tenant's (T1). */
  #learn({ vipSlot, ports, hash, entry: known }: Reported, dipSlot: number, now: number): boolean {
    const { vips, dips } = this.#tables;
    const [ofVip, ofDip] = [vips.tenantTags[vipSlot]!, dips.tenantTags[dipSlot]!]; // slots in use
    if (ofVip !== ofDip && ofVip !== 0 && ofDip !== 0) return false; // 0: the Managers are of an older build
    const entry =
      known === NOT_FOUND
        ? this.#pin(hash, this.#flow, vips.vipId(vipSlot), ports, dips.dipId(dipSlot), 0, now)
        : this.#correct(known, dipSlot, now);
    if (entry !== NOT_FOUND) this.#flows.confirm(entry, now); // the flow has had packets, so it is trusted
    return true;
  }

  /**
   * Gives a valid entry to the DIP in `dipSlot`, if its host has chosen that one among the DIPs of a locator (T2). The
   * flow then ends with that member, and not with the one that this MUX had chosen. `NOT_FOUND`: the quota was full.
   */
  #correct(entry: number, dipSlot: number, now: number): number {
    const { members, dips } = this.#tables;
    const flows = this.#flows;
    const noted = flows.member(entry);
    const notedSlot = members.dipSlot[noted]!; // the entry is valid
    if (notedSlot === dipSlot || !dips.haveSameLocator(notedSlot, dipSlot)) return entry;
    const ofPool = members.find(members.poolId(noted), dips.dipId(dipSlot));
    const member = ofPool === NOT_FOUND ? members.pin(dips.dipId(dipSlot), dipSlot) : ofPool;
    if (member === NOT_FOUND) return entry;
    flows.restart(entry, member, members.generation(member, flows.protocol(entry)), now);
    return flows.isLive(entry) ? entry : NOT_FOUND;
  }

  /** Removes the entry of a disowned flow, so that its next packet selects a member again (T3). */
  #release({ vipSlot, ports, entry }: Reported, dipSlot: number): void {
    const { vips, rules, members, dips } = this.#tables;
    const { protocol } = this.#flow;
    if (entry === NOT_FOUND || protocol === PROTOCOL_TCP) return;
    const member = this.#flows.member(entry);
    if (!dips.haveSameLocator(members.dipSlot[member]!, dipSlot)) return; // the entry is valid
    const dipId = members.dipId(member);
    const vipId = vips.vipId(vipSlot);
    const exact = rules.find(vipId, protocol, ports & 0xffff);
    const rule = exact === NOT_FOUND ? rules.findAllPorts(vipId, protocol) : exact;
    const pool = rule === NOT_FOUND ? null : rules.pool(rule);
    if (pool?.takesFlows(members.find(pool.poolId, dipId)) !== true) this.#flows.release(entry);
  }
}
