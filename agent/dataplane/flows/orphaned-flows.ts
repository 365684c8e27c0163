/**
 * Tells the MUXes which flows of datagrams a backend does not serve any more (`lib/dataplane/pinned-flows.ts`). A
 * former member keeps its flows, and a client that keeps its port would otherwise stay with it for ever.
 *
 *     a datagram has neither entry nor endpoint    the backend has left the pool, and the flow has ended here
 *     the backend answers "port unreachable"       its service has stopped
 *     a former member fails its health checks      `PinnedFlowReporter` scans its entries
 *     a member at a shared locator is down         `PinnedFlowReporter` scans its entries
 *
 * MUXes ignore reports for a member that accepts new flows. If a report is lost, the next datagram causes another.
 *
 * A TCP connection is orphaned if second chance forwards it while its MUX may have it recorded for this host. That is
 * possible if the connection has an entry here, or if its slot belongs to another host. Resets are not reported.
 */
import { ORPHANED_FLOWS } from "../../../lib/dataplane/host-message.js";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_ICMP, PROTOCOL_ICMPV6, PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import { TCP_RST } from "../../../lib/packet/tcp.js";
import { FROM_MUX, type HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import type { MuxMessages } from "../mux-messages.js";
import { END_DRAINED } from "../records/flow-ends.js";
import { REMOTE } from "../records/flow-history.js";
import type { FlowLife } from "./flow-life.js";
import { FlowReports } from "./flow-reports.js";
import { INBOUND } from "./nat-state.js";

/** Packets cause at most `MESSAGES_MAX` messages in this time in ms: 1,280 flows per second. */
const PAUSE_MS = 100;
const MESSAGES_MAX = 4;
/** Limits per `PAUSE_MS` for reports of TCP connections with a NAT entry. They leave messages for UDP flows. */
const WITH_ENTRY = { connections: 32, messages: 2 };
/** Lower limits for connections without an entry, which may be a flood. */
const WITHOUT_ENTRY = { connections: 8, messages: 1 };

/** Excludes TCP, whose flows a MUX ends by other means, and pings, which are short. */
const isDatagram = (protocol: number): boolean =>
  protocol !== PROTOCOL_TCP && protocol !== PROTOCOL_ICMP && protocol !== PROTOCOL_ICMPV6;

export class OrphanedFlows {
  readonly #parts: HostParts;
  readonly #life: FlowLife;
  readonly #reports: FlowReports;
  /** Addresses and ports of the clients whose connections are in the next message. */
  readonly #clients = new Set<number>();
  #dueMs = -Infinity;

  constructor(parts: HostParts, sender: MuxMessages, life: FlowLife) {
    this.#parts = parts;
    this.#life = life;
    this.#reports = new FlowReports(parts, sender, ORPHANED_FLOWS);
  }

  /** True for the entry of an inbound datagram flow that came through a VIP. */
  mayOrphan(entry: number): boolean {
    const { nat, tables } = this.#parts;
    if (nat.direction[entry] !== INBOUND || !isDatagram(nat.protocol(entry))) return false;
    return nat.vip(entry) !== tables.address[nat.dipSlot(entry)];
  }

  /** Reports the flow of a datagram from a MUX that has neither entry nor endpoint. */
  withoutEndpoint(packet: HostPacket): void {
    if (isDatagram(packet.inner.protocol) && this.#hasRoomFor(packet.dipId)) this.#reports.addPacket(packet);
  }

  /** Reports the connection of a MUX's segment that second chance has forwarded to another host. */
  passedOn(packet: HostPacket): void {
    if ((packet.inner.tcpFlags & TCP_RST) !== 0) return; // it may belong to an older connection with these ports
    const limits = packet.entry === NOT_FOUND ? WITHOUT_ENTRY : WITH_ENTRY;
    if (packet.origin !== FROM_MUX || this.#clients.size >= limits.connections) return;
    const reports = this.#reports;
    if (reports.messages >= limits.messages && !reports.hasRoomFor(packet.dipId)) return;
    const client = packet.source * 0x1_0000 + packet.inner.sourcePort;
    if (!this.#clients.has(client)) reports.addPacket(packet);
    this.#clients.add(client);
  }

  /** Notes that the backend has answered a packet of the entry's flow with "unreachable". */
  refused(entry: number, dipId: number, nowMs: number): void {
    if (!this.mayOrphan(entry)) return;
    // Ignore flows of a single datagram, which a port scan would cause.
    if (this.#parts.nat.history.packets(entry, REMOTE) > 1 && this.#hasRoomFor(dipId)) this.#reports.addEntry(entry);
    this.endIfLeft(entry, nowMs);
  }

  /** True if the flow's member is down and shares its locator. MUXes cannot move flows within one locator. */
  isAtDownMember(entry: number): boolean {
    const { nat, tables } = this.#parts;
    const rule = this.#sharedRule(entry);
    return rule !== NOT_FOUND && tables.owners.isDown(tables.owners.poolId(rule), tables.dipId(nat.dipSlot(entry)));
  }

  /**
   * Ends an orphaned flow if its backend has left the pool. Otherwise a report as a pinned flow would bring it back. At
   * a shared locator the entry binds the flow to its backend, so the flow also ends if the backend accepts no new ones.
   */
  endIfLeft(entry: number, nowMs: number): void {
    const { nat, tables, offload } = this.#parts;
    const dipId = tables.dipId(nat.dipSlot(entry));
    const rule = this.#sharedRule(entry);
    const isResting = rule !== NOT_FOUND && !tables.owners.serves(rule, dipId);
    const endpoint = tables.endpoints.find(nat.vip(entry), nat.protocol(entry), nat.vipPort(entry), dipId);
    if (isResting) offload.takeBack(entry);
    if (isResting || endpoint === NOT_FOUND) this.#life.end(entry, END_DRAINED, nowMs);
  }

  /** Rule of the entry's flow if its DIP shares its locator, else `NOT_FOUND`. */
  #sharedRule(entry: number): number {
    const { nat, tables } = this.#parts;
    const slot = nat.dipSlot(entry);
    if (!tables.locators.isShared(slot)) return NOT_FOUND;
    return tables.ruleOf(nat.vip(entry), nat.protocol(entry), nat.vipPort(entry), tables.dipId(slot));
  }

  /** Returns the age in ms of the oldest flow that may be orphaned, by DIP. Examines all entries. */
  oldestByDip(nowMs: number): ReadonlyMap<number, number> {
    const { nat, tables } = this.#parts;
    const ages = new Map<number, number>();
    for (let entry = 0; entry < nat.end; entry++) {
      if (!nat.isLive(entry) || !this.mayOrphan(entry)) continue;
      const dipId = tables.dipId(nat.dipSlot(entry));
      ages.set(dipId, Math.max(ages.get(dipId) ?? 0, nat.history.ageMs(entry, nowMs)));
    }
    return ages;
  }

  tick(nowMs: number, out: PacketBatch): void {
    if (this.#reports.messages === 0 || nowMs < this.#dueMs) return;
    this.#dueMs = nowMs + PAUSE_MS;
    this.#reports.send(out);
    this.#clients.clear();
  }

  #hasRoomFor(dipId: number): boolean {
    return this.#reports.messages < MESSAGES_MAX || this.#reports.hasRoomFor(dipId);
  }
}
