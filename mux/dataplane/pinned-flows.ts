/**
 * Flows that keep their DIP whatever the rules say: flows of inbound NAT, flows whose rule has been removed, and stray
 * flows that hosts report (`dataplane/stray-flows.ts`). They have ordinary entries in the flow table.
 */
import { DROP } from "../../dataplane/drop-reasons.js";
import { FASTPATH_ADDRESS } from "../../dataplane/fastpath-message.js";
import { DISTRIBUTION_FIVE_TUPLE } from "../../dataplane/flow-hash.js";
import type { PacketBatch } from "../../dataplane/packet-batch.js";
import { dipOfStrayFlows, readStrayFlows, STRAY_FLOWS_PORT, type StrayFlow } from "../../dataplane/stray-flows.js";
import { TokenBucket } from "../../dataplane/token-bucket.js";
import { NOT_FOUND } from "../../dataplane/word-index.js";
import { NO_FAULT } from "../../packet/fault.js";
import { createPacketHeader, type PacketHeader } from "../../packet/header.js";
import { innerLength, innerOffset, tunnelledFamily } from "../../packet/tunnel.js";
import { PROTOCOL_UDP } from "../../packet/ipv4.js";
import { parsePacket, startsTcpFlow } from "../../packet/parse.js";
import type { Fastpath } from "./fastpath.js";
import { type FlowTable, TRUSTED } from "./flow-table.js";
import type { MuxTables } from "./tables.js";

/** Maximum number of messages checked per second. A thousand hosts with a million stray flows send half as many. */
const CHECKS_PER_SECOND = 1_000;

export class PinnedFlows {
  readonly #tables: MuxTables;
  readonly #flows: FlowTable;
  readonly #fastpath: Pick<Fastpath, "hostKey" | "exempt">;
  readonly #checks = new TokenBucket(CHECKS_PER_SECOND, CHECKS_PER_SECOND);
  readonly #message = createPacketHeader();
  readonly #flow = createPacketHeader();

  constructor(tables: MuxTables, flows: FlowTable, fastpath: Pick<Fastpath, "hostKey" | "exempt">) {
    this.#tables = tables;
    this.#flows = flows;
    this.#fastpath = fastpath;
  }

  /**
   * Returns the entry of the packet's flow. `NOT_FOUND`: the flow has no valid entry, or the packet begins a
   * connection.
   */
  find(hash: number, header: PacketHeader, vipId: number, ports: number, now: number): number {
    if (startsTcpFlow(header)) return NOT_FOUND;
    const entry = this.#valid(hash, header, vipId, ports);
    if (entry === NOT_FOUND) return NOT_FOUND;
    this.#flows.confirm(entry, now);
    this.#fastpath.exempt(entry);
    return entry;
  }

  /**
   * Returns the entry for a packet of inbound NAT. A known flow keeps its DIP, and a new one goes to `dipId`.
   * `NOT_FOUND`: the table is full.
   */
  toDip(hash: number, header: PacketHeader, vipId: number, ports: number, dipId: number, now: number): number {
    const entry = this.find(hash, header, vipId, ports, now);
    return entry === NOT_FOUND ? this.#pin(hash, header, vipId, ports, dipId, now) : entry;
  }

  #valid(hash: number, header: PacketHeader, vipId: number, ports: number): number {
    const { members } = this.#tables;
    const flows = this.#flows;
    const { protocol } = header;
    const entry = flows.find(hash, header, vipId, ports, protocol);
    if (entry === NOT_FOUND) return NOT_FOUND;
    const member = flows.member(entry);
    const isValid = flows.generation(entry) === members.generation(member, protocol);
    return isValid && members.dipSlot[member] !== NOT_FOUND ? entry : NOT_FOUND;
  }

  #pin(hash: number, header: PacketHeader, vipId: number, ports: number, dipId: number, now: number): number {
    const { members, dips } = this.#tables;
    const flows = this.#flows;
    const dipSlot = dips.find(dipId);
    const member = dipSlot === NOT_FOUND ? NOT_FOUND : members.pin(dipId, dipSlot);
    if (member === NOT_FOUND) return NOT_FOUND;
    const { protocol } = header;
    const generation = members.generation(member, protocol);
    const entry = flows.find(hash, header, vipId, ports, protocol);
    if (entry === NOT_FOUND)
      return flows.insert(hash, header, vipId, ports, protocol, member, generation, TRUSTED, now);
    if (flows.member(entry) === member && flows.generation(entry) === generation) return entry; // a repeated SYN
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
    if (!this.#checks.take(now)) return DROP.peer_limit;
    const { dips } = this.#tables;
    const bytes = batch.arena.subarray(inner.payloadOffset, offset + totalBytes);
    const dipId = dipOfStrayFlows(bytes);
    const dipSlot = dips.find(dipId);
    const key = dipSlot === NOT_FOUND ? null : this.#fastpath.hostKey(dips.hostIds[dipSlot]!);
    if (key === null) return DROP.peer_early;
    const named = readStrayFlows(bytes, key);
    if (named === null) return DROP.peer_forged;
    let verdict = NO_FAULT;
    for (const flow of named) if (!this.#learn(flow, dipSlot, dipId, now)) verdict = DROP.peer_forged;
    return verdict;
  }

  /** Adds an entry for a reported flow that has no valid one (T2). False: its VIP is another tenant's (T1). */
  #learn(
    { remote, vip, remotePort, vipPort, protocol }: StrayFlow,
    dipSlot: number,
    dipId: number,
    now: number,
  ): boolean {
    const { vips, dips, hasher } = this.#tables;
    const vipSlot = vips.find(...vip);
    if (vipSlot === NOT_FOUND || hasher === null) return true;
    const [ofVip, ofDip] = [vips.tenantTags[vipSlot]!, dips.tenantTags[dipSlot]!]; // slots in use
    if (ofVip !== ofDip && ofVip !== 0 && ofDip !== 0) return false; // 0: the Managers are of an older build
    const header = this.#flow;
    header.protocol = protocol;
    [header.source0, header.source1, header.source2, header.source3] = remote;
    [header.destination0, header.destination1, header.destination2, header.destination3] = vip;
    const ports = (remotePort << 16) | vipPort;
    const hash = hasher.header(header, ports, protocol, DISTRIBUTION_FIVE_TUPLE);
    const vipId = vips.vipId(vipSlot);
    const known = this.#valid(hash, header, vipId, ports);
    const entry = known === NOT_FOUND ? this.#pin(hash, header, vipId, ports, dipId, now) : known;
    if (entry !== NOT_FOUND) this.#flows.confirm(entry, now); // the flow has had packets, so it is trusted
    return true;
  }
}
