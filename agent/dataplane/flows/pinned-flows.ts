/**
 * Reports pinned flows to all MUXes (`lib/dataplane/pinned-flows.ts`). These are inbound flows of this host's backends
 * that a MUX without state of them would send to another DIP. They are found by walking over the NAT entries:
 *
 *   - at once, 1 s and 5 s after a change of the tables or the start of a MUX: a message may be lost, or a MUX may
 *     still be starting
 *   - every minute while there are pinned flows, because MUXes forget flows that they do not see
 *
 * A connection that its MUX has dispatched past the owner of its slot is a pinned flow from its beginning. It is
 * reported if it lasts for 0.3 to 0.6 s. Second chance finds a younger one. A connection that second chance has found
 * is reported in the same way, so that it does not depend on the other hosts of that search for the rest of its life.
 *
 * The report after 0.3 to 0.6 s calls a dispatched connection *opened* (T4). With least connections, one at its slot's
 * owner gets that report, too, because the previous connection with its ports was probably at another member.
 *
 * All flows that a backend has answered or begun on a port with `sendFirst` count as pinned flows. Those in use are
 * claimed (`lib/dataplane/claimed-flows.ts`). A quiet one is only reported: another member may have its ports by now.
 *
 * A former member that fails its health checks also causes three walks, which orphan its flows (`orphaned-flows.ts`).
 */
import { CLAIMED_FLOWS, OPENED_FLOWS, ORPHANED_FLOWS, PINNED_FLOWS } from "../../../lib/dataplane/host-message.js";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import type { HostParts } from "../host-parts.js";
import type { MuxMessages } from "../mux-messages.js";
import type { SecondChance } from "../second-chance.js";
import type { OrphanedFlows } from "./orphaned-flows.js";
import { FlowReports } from "./flow-reports.js";
import { HALF_OPEN, UDP_UNANSWERED } from "./nat-queues.js";
import { INBOUND } from "./nat-state.js";
import { hasSeenBackend, isEstablished } from "./tcp-track.js";

/** Pauses in ms before the walks after a change. */
const AFTER_CHANGE_MS = [0, 1_000, 4_000] as const;
/** Pause in ms while there are pinned flows. MUXes forget a silent flow after four minutes. */
const AGAIN_MS = 60_000;
/** Least number of entries checked per tick, which takes less than 1 ms. A walk takes at most 32 ticks. */
const ENTRIES_PER_TICK = 4_096;

/** A flow is in use for this many ms after its last packet. The kernel's packets are seen up to a second late. */
const IN_USE_MS = 3_000;

/** Interval in ms of the reports of dispatched connections. */
const DISPATCHED_MS = 300;
/** Maximum number of half-open entries. More count as a flood and are not reported, to spare the MUXes' tables. */
const HANDSHAKES_MAX = 256;
// States of a dispatched connection.
const IN_HANDSHAKE = 1;
const LISTED = 2;
// Added to a state. `AT_OWNER`: the connection is not pinned. `FOUND`: it may be old, so it does not count as opened.
const AT_OWNER = 4;
const FOUND = 8;

export class PinnedFlowReporter {
  /** Number of pinned flows that the last complete walk found. */
  count = 0;
  readonly #parts: HostParts;
  readonly #chance: SecondChance;
  readonly #orphaned: OrphanedFlows;
  readonly #pinnedReports: FlowReports;
  readonly #openedReports: FlowReports;
  readonly #orphanedReports: FlowReports;
  readonly #claimedReports: FlowReports;
  /** DIPs that have failed a health check, with the number of walks that are left for each. */
  readonly #failed = new Map<number, number>();
  /** One of the states above, by entry; 0: the connection is at the owner of its slot, and needs no report. */
  readonly #dispatched: Uint8Array;
  /** Entries of the dispatched connections that opened in this interval (`#opened`) and in the last (`#lasting`). */
  #opened: number[] = [];
  #lasting: number[] = [];
  #intervalEndMs = 0;
  #version = 0;
  /** Number of walks since the last change. */
  #walks = 0;
  #dueMs = Infinity;
  /** Next entry of the current walk; null: no walk is in progress. */
  #next: number | null = null;
  #found = 0;

  constructor(parts: HostParts, chance: SecondChance, orphaned: OrphanedFlows, sender: MuxMessages) {
    this.#parts = parts;
    this.#chance = chance;
    this.#orphaned = orphaned;
    this.#pinnedReports = new FlowReports(parts, sender, PINNED_FLOWS);
    this.#openedReports = new FlowReports(parts, sender, OPENED_FLOWS);
    this.#orphanedReports = new FlowReports(parts, sender, ORPHANED_FLOWS);
    this.#claimedReports = new FlowReports(parts, sender, CLAIMED_FLOWS);
    this.#dispatched = parts.nat.records.column(Uint8Array);
  }

  /** Records whether the MUX sent the entry's SYN to another backend than the owner of its Maglev slot. */
  setDispatched(entry: number, isIt: boolean, hasLeastConnections: boolean): void {
    this.#dispatched[entry] = isIt ? IN_HANDSHAKE : hasLeastConnections ? IN_HANDSHAKE | AT_OWNER : 0;
  }

  /** Notes that second chance has brought a segment of the entry. Call it before the segment is tracked. */
  found(entry: number): void {
    if (!this.#isDispatched(entry)) this.#dispatched[entry] = IN_HANDSHAKE | FOUND;
  }

  /** Notes a connection whose SYN this host has not seen. It may have been dispatched. */
  adopted(entry: number, nowMs: number): void {
    if (!this.#chance.reaches(entry, nowMs)) this.found(entry);
  }

  /** Call this when an entry's state changes. `isGone`: the entry is about to be removed. */
  update(entry: number, isGone: boolean): void {
    if (isGone) this.#dispatched[entry] = 0;
    if (!this.#has(entry, IN_HANDSHAKE) || !isEstablished(this.#parts.nat, entry)) return;
    this.#dispatched[entry]! ^= IN_HANDSHAKE | LISTED;
    this.#opened.push(entry);
  }

  /** Schedules a walk after a flow's first claim. `isAwaited` false: a MUX may have missed it, so walk soon. */
  claimed(nowMs: number, isAwaited: boolean): void {
    this.#dueMs = Math.min(this.#dueMs, nowMs + (isAwaited ? AGAIN_MS : AFTER_CHANGE_MS[1]));
  }

  /** Orphans the datagram flows of a backend that has failed a health check. */
  backendFailed(dipId: number, nowMs: number): void {
    this.#failed.set(dipId, AFTER_CHANGE_MS.length);
    this.#changed(nowMs);
  }

  tick(nowMs: number, out: PacketBatch): void {
    const { tables, answers } = this.#parts;
    if (this.#version !== tables.selectionVersion + answers.newcomers) {
      this.#version = tables.selectionVersion + answers.newcomers;
      this.#changed(nowMs);
    }
    if (nowMs >= this.#intervalEndMs) this.#reportDispatched(nowMs, out);
    if (this.#next === null && nowMs >= this.#dueMs) {
      this.#next = 0;
      this.#found = 0;
      this.#walks++;
      this.#dueMs = Infinity;
    }
    if (this.#next !== null) this.#walk(nowMs, out);
  }

  #reportDispatched(nowMs: number, out: PacketBatch): void {
    const { nat, answers } = this.#parts;
    const lasting = this.#lasting.filter((entry) => this.#has(entry, LISTED) && !nat.isClosed(entry));
    [this.#lasting, this.#opened] = [this.#opened, []];
    this.#intervalEndMs = nowMs + DISPATCHED_MS;
    if (lasting.length === 0) return;
    const hasOlderMux = answers.hasOlderMux(nowMs);
    for (const entry of lasting) {
      if (!hasOlderMux && !this.#has(entry, FOUND)) this.#openedReports.addEntry(entry);
      else if (this.#isDispatched(entry)) this.#pinnedReports.addEntry(entry);
      if (this.#isDispatched(entry)) this.#dueMs = Math.min(this.#dueMs, nowMs + AGAIN_MS);
    }
    for (const reports of [this.#openedReports, this.#pinnedReports]) reports.send(out);
  }

  #isDispatched(entry: number): boolean {
    return this.#dispatched[entry] !== 0 && !this.#has(entry, AT_OWNER);
  }

  #has(entry: number, state: number): boolean {
    return (this.#dispatched[entry]! & state) !== 0; // an entry in use
  }

  #changed(nowMs: number): void {
    this.#walks = 0;
    this.#dueMs = Math.min(this.#dueMs, nowMs + AFTER_CHANGE_MS[0]);
  }

  #walk(nowMs: number, out: PacketBatch): void {
    const { nat, tables } = this.#parts;
    const [pinned, orphaned, claimed] = [this.#pinnedReports, this.#orphanedReports, this.#claimedReports];
    let entry = this.#next ?? 0;
    const end = Math.min(nat.end, entry + Math.max(ENTRIES_PER_TICK, nat.end >> 5));
    // Each message goes to every MUX. The next tick continues with the first flow that finds no room.
    const messagesMax = Math.floor(out.freePackets / Math.max(1, tables.muxAddresses().length));
    for (; entry < end; entry++) {
      if (!nat.isLive(entry) || nat.direction[entry] !== INBOUND) continue;
      const dipId = tables.dipId(nat.dipSlot(entry));
      const isOrphaned =
        this.#orphaned.mayOrphan(entry) && (this.#failed.has(dipId) || this.#orphaned.isAtDownMember(entry));
      const sendsFirst = this.#sendsFirst(entry, dipId);
      if (!isOrphaned && !sendsFirst && !this.#isPinned(entry, nowMs)) continue;
      const isClaimed = sendsFirst && nat.queues.idleMs(entry, nowMs) < IN_USE_MS;
      const reports = isOrphaned ? orphaned : isClaimed ? claimed : pinned;
      if (pinned.messages + orphaned.messages + claimed.messages >= messagesMax && !reports.hasRoomFor(dipId)) break;
      reports.addEntry(entry);
      if (isOrphaned) this.#orphaned.endIfLeft(entry, nowMs);
      else this.#found++;
    }
    for (const reports of [pinned, orphaned, claimed]) reports.send(out);
    this.#next = entry >= nat.end ? null : entry;
    if (this.#next === null) this.#endWalk(nowMs);
  }

  #endWalk(nowMs: number): void {
    this.count = this.#found;
    for (const [dipId, left] of this.#failed) {
      if (left > 1) this.#failed.set(dipId, left - 1);
      else this.#failed.delete(dipId);
    }
    const pauseMs = AFTER_CHANGE_MS[this.#walks] ?? (this.#found > 0 ? AGAIN_MS : Infinity);
    this.#dueMs = Math.min(this.#dueMs, nowMs + pauseMs);
  }

  #sendsFirst(entry: number, dipId: number): boolean {
    const { nat, tables } = this.#parts;
    const { endpoints } = tables;
    if (!endpoints.hasSendingFirst(dipId) || nat.state(entry) === UDP_UNANSWERED) return false;
    return endpoints.sendsFirst(endpoints.find(nat.vip(entry), nat.protocol(entry), nat.vipPort(entry), dipId));
  }

  #isPinned(entry: number, nowMs: number): boolean {
    const { nat, reserved, tables } = this.#parts;
    const protocol = nat.protocol(entry);
    if (protocol !== PROTOCOL_TCP && protocol !== PROTOCOL_UDP) return false;
    if (nat.isClosed(entry)) return false;
    const isHandshake = nat.queues.queueOf[entry] === HALF_OPEN;
    // Answered handshakes count, except in a flood: their final ACK may have been lost together with their MUX.
    if (isHandshake && (!hasSeenBackend(nat, entry) || nat.queues.sizes[HALF_OPEN]! > HANDSHAKES_MAX)) return false;
    if (this.#isDispatched(entry)) return true;
    if (nat.vip(entry) === tables.address[nat.dipSlot(entry)]) return false; // from backend to backend
    return !reserved.isHairpin(nat.remote(entry)) && !this.#chance.reaches(entry, nowMs);
  }
}
