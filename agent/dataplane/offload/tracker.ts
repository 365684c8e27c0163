/**
 * Follows the packets that the kernel has translated and sent by itself (`agent/kernel/bpf/host-log.h`), so that their
 * flows have entries, counters and records like all others.
 *
 *     logged headers + cookie --> the flow's entry, or a new one with the kernel's backend and ports --> its state
 *     summary                  --> the same entry
 *
 * (T1) These packets have left. Nothing here applies a security group, chooses a port, or counts a drop. A packet that
 *      can have no entry is counted as untracked.
 * (T2) An endpoint that has ended gets no new entry, and no closed one opens again. So no flow that the kernel has
 *      begun just before it learned of the end becomes an offloaded flow.
 */
import {
  dipOfCookie,
  isOfSession,
  isOfEstablished,
  isOfReturn,
  otherOfCookie,
  otherPortOf,
} from "../../../lib/dataplane/kernel-ports.js";
import { LoggedBatch } from "../../../lib/dataplane/logged-batch.js";
import { type PacketBatch, WIRE_LINK } from "../../../lib/dataplane/packet-batch.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { NO_FAULT } from "../../../lib/packet/fault.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import { hasDataOrFin, parseIpHeader, parseIpPacket, parsePorts, startsTcpFlow } from "../../../lib/packet/parse.js";
import { TCP_ACKNOWLEDGEMENT, TCP_HEADER_BYTES, TCP_SEQUENCE } from "../../../lib/packet/tcp.js";
import { innerLength, innerOffset, tunnelledFamily } from "../../../lib/packet/tunnel.js";
import { NO_COUNTER } from "../counters.js";
import type { DipChoice } from "../dip-choice.js";
import type { Redispatch } from "../dispatch/redispatch.js";
import type { FlowLife } from "../flows/flow-life.js";
import type { InboundEntries } from "../flows/inbound-entries.js";
import { INBOUND } from "../flows/nat-state.js";
import { endIfOutdated, hasLostEndpoint, usesEntry } from "../flows/reused-entries.js";
import { SegmentSummary } from "./segment-summary.js";
import type { StickyClients } from "../flows/sticky-clients.js";
import type { PinnedFlowReporter } from "../flows/pinned-flows.js";
import { isAborted, isReturned, restoreEstablished } from "../flows/tcp-track.js";
import { FROM_FABRIC, FROM_BACKEND, FROM_MUX, FROM_UNKNOWN, HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import { END_REPLACED, endOf } from "../records/flow-ends.js";
import { BACKEND, REMOTE } from "../records/flow-history.js";
import type { SecondChance } from "../second-chance.js";
import { takeRaisedTtl } from "../shared-address.js";
import type { Outbound } from "../snat/outbound.js";
import { tunnelMss } from "../tunnel-mss.js";
import { CONTINUE } from "../verdict.js";

export interface TrackerStages {
  readonly life: FlowLife;
  readonly inbound: InboundEntries;
  readonly outbound: Outbound;
  readonly choice: DipChoice;
  readonly redispatch: Redispatch;
  readonly chance: SecondChance;
  readonly pinned: PinnedFlowReporter;
  readonly sticky: StickyClients;
}

export class Tracker {
  readonly #parts: HostParts;
  readonly #stages: TrackerStages;
  readonly #packet = new HostPacket();
  readonly #summary = new SegmentSummary();

  constructor(parts: HostParts, stages: TrackerStages) {
    this.#parts = parts;
    this.#stages = stages;
  }

  /**
   * `batch.tags` has the cookies of the packets (`kernel-ports.ts`). `sentMs`: when they were sent. Their segment
   * summaries end at `nowMs` at the latest. Returns the number of packets, including those in the summaries.
   */
  track(batch: PacketBatch, sentMs: number, nowMs: number): number {
    const { offload, kernelSnat } = this.#parts;
    let packets = batch.count;
    offload.nowMs = sentMs;
    offload.logReadMs = nowMs;
    this.#stages.life.unknown.follow(nowMs);
    this.#packet.batch = batch;
    for (let index = 0; index < batch.count; index++) {
      const cookie = batch.tags[index]!; // index < count
      this.#packet.loggedSource = batch instanceof LoggedBatch ? batch.carriedBy[index]! : 0;
      this.#trackPacket(index, cookie, sentMs);
      if (batch instanceof LoggedBatch && batch.hasSummary(index))
        packets += this.#trackSummary(this.#summary.point(batch, index, sentMs, nowMs), sentMs);
      if (kernelSnat.knows(cookie)) kernelSnat.tracked(this.#packet.entry, cookie);
    }
    offload.flush();
    kernelSnat.flush(sentMs);
    return packets;
  }

  #trackPacket(index: number, cookie: number, nowMs: number): void {
    const { counters, addresses } = this.#parts;
    const packet = this.#packet;
    const { batch } = packet;
    const offset = batch.offsets[index]!; // index < count, also below
    const length = batch.lengths[index]!;
    const link = batch.links[index]!;
    counters.receivedPackets++;
    counters.receivedBytes += length;
    packet.entry = NOT_FOUND;
    packet.counter = NO_COUNTER;
    packet.deliveredTo = link === WIRE_LINK ? dipOfCookie(cookie) : 0;
    // Backends that hold one floating VIP send with the same address, so only the cookie tells them apart.
    packet.slot =
      link === WIRE_LINK
        ? this.#parseFromWire(offset, length)
        : this.#parseFromBackend(offset, length, dipOfCookie(cookie) || link);
    if (packet.slot === NOT_FOUND || !addresses.resolve(packet)) {
      packet.slot = NOT_FOUND;
      counters.untracked++;
      return;
    }
    packet.dipId = this.#parts.tables.dipId(packet.slot);
    batch.segmentBytes = this.#segmentBytes();
    if (packet.isFromBackend) this.#fromBackend(cookie, nowMs);
    else this.#fromWire(cookie, nowMs);
    addresses.unresolve(packet);
    if (packet.entry === NOT_FOUND) this.#stages.inbound.countWithoutEntry(packet);
    this.#count(packet.isFromBackend ? BACKEND : REMOTE, packet.packetsOnWire, 1, packet.inner.totalBytes);
  }

  /** The segments of a summary belong to the flow of the packet that was just tracked. Returns their number. */
  #trackSummary(summary: SegmentSummary, nowMs: number): number {
    const { counters, nat } = this.#parts;
    const { entry, slot } = this.#packet;
    const packets = summary.packets(REMOTE) + summary.packets(BACKEND);
    counters.receivedPackets += packets;
    counters.receivedBytes += summary.receivedBytes;
    for (let side = REMOTE; side <= BACKEND && slot !== NOT_FOUND; side++)
      this.#count(side, summary.packets(side), summary.packets(side), summary.bytes(side));
    if (entry === NOT_FOUND) counters.untracked += packets;
    else if (isAborted(nat, entry)) this.#stages.life.refuseSummary(entry, summary);
    else this.#stages.life.follow(entry, summary, nowMs);
    return packets;
  }

  /** Counts sent packets. `onWire` counts each segment that the kernel has coalesced, `packets` does not. */
  #count(side: number, onWire: number, packets: number, bytes: number): void {
    const { counters } = this.#parts;
    counters.sentPackets += packets;
    counters.sentBytes += bytes;
    counters.count(this.#packet.slot, this.#packet.counter, side, onWire, bytes);
  }

  /** Estimates the segment size of a coalesced packet, which the log lacks, as the tunnel's MSS. 0: not coalesced. */
  #segmentBytes(): number {
    const { fabricMtuBytes, tables } = this.#parts;
    const { inner, slot } = this.#packet;
    if (inner.totalBytes <= fabricMtuBytes || inner.protocol !== PROTOCOL_TCP) return 0;
    const optionBytes = inner.payloadOffset - inner.transportOffset - TCP_HEADER_BYTES;
    return tunnelMss(fabricMtuBytes, tables.hasIpv6Locator(slot), inner.family) - optionBytes;
  }

  /** True, and clears `packet.entry`, if the segment would reopen a closed entry whose endpoint has ended (T2). */
  #reopensEnded(): boolean {
    const { nat } = this.#parts;
    const { entry, inner, isFromBackend } = this.#packet;
    if (entry === NOT_FOUND || !nat.isClosed(entry) || isAborted(nat, entry)) return false;
    if ((isFromBackend && startsTcpFlow(inner)) || !hasLostEndpoint(this.#parts, entry)) return false;
    this.#packet.entry = NOT_FOUND;
    return true;
  }

  // ---- from the wire ----

  /** Returns the slot of the packet's backend, or of the first one at its locator. `NOT_FOUND`: there is none. */
  #parseFromWire(offset: number, length: number): number {
    const { tables, addresses } = this.#parts;
    const packet = this.#packet;
    const { batch, outer, inner } = packet;
    if (parseIpHeader(batch.view, offset, length, outer) !== NO_FAULT) return NOT_FOUND;
    const destination = addresses.findDestination(outer);
    if (tunnelledFamily(batch.view, outer) === 0) {
      packet.hasNoOuterHeader();
      packet.origin = FROM_FABRIC;
      return parsePorts(batch.view, outer) === NO_FAULT ? tables.findPlain(destination) : NOT_FOUND;
    }
    if (parseIpPacket(batch.view, innerOffset(outer), innerLength(outer), inner) !== NO_FAULT) return NOT_FOUND;
    // The kernel does not distinguish a MUX from an agent that shares its address. The raised TTL does.
    packet.origin = takeRaisedTtl(outer) ? FROM_UNKNOWN : FROM_MUX;
    return tables.locators.find(destination);
  }

  #fromWire(cookie: number, nowMs: number): void {
    const { nat, direct, offload } = this.#parts;
    const { life, inbound, choice, chance, pinned } = this.#stages;
    const packet = this.#packet;
    const { inner, source, destination, origin } = packet;
    const { sourcePort, destinationPort, protocol } = inner;
    const portInside = packet.deliveredTo === 0 ? sourcePort : otherPortOf(sourcePort, otherOfCookie(cookie));
    if (origin !== FROM_FABRIC) choice.forDelivered(packet, nowMs);
    packet.entry = nat.findOutside(source, destination, sourcePort, destinationPort, protocol, packet.slot);
    if (packet.entry !== NOT_FOUND && packet.deliveredTo !== 0) this.#endIfFormer(cookie, portInside, nowMs);
    if (this.#reopensEnded()) return;
    if (packet.entry !== NOT_FOUND) chance.reclaim(packet);
    if (life.refuseLate(packet, nowMs)) return;
    endIfOutdated(this.#parts, life, packet, nowMs);
    if (packet.entry === NOT_FOUND) {
      if (origin !== FROM_FABRIC && !isOfSession(cookie)) this.#beginInbound(cookie, portInside, nowMs);
      return;
    }
    const isFromPeer = origin === FROM_UNKNOWN && direct.isFromPeer(packet.entry, packet.outer, nowMs);
    if (origin === FROM_UNKNOWN && !isFromPeer) pinned.found(packet.entry); // by second chance
    if (!isFromPeer && hasDataOrFin(inner)) direct.awaitPeer(packet.entry, nowMs);
    if (inbound.attach(packet) !== CONTINUE) {
      packet.entry = NOT_FOUND;
      return;
    }
    this.#trackRequest(nowMs);
    if (origin === FROM_MUX) offload.consider(packet.entry, nowMs);
  }

  /**
   * Ends the packet's entry if it is that of an earlier connection: the backend has seen another port of the client, or
   * has completed a handshake since it refused or closed one.
   */
  #endIfFormer(cookie: number, portInside: number, nowMs: number): void {
    const { nat, tables, sources } = this.#parts;
    const { entry, slot, loggedSource } = this.#packet;
    const hasOtherPort = tables.carriers.has(slot)
      ? sources.hasOther(entry, loggedSource)
      : nat.remotePortInside(entry) !== portInside;
    const isOver = isAborted(nat, entry) ? isReturned(nat, entry) : nat.isClosed(entry);
    const isFormer = hasOtherPort || (isOfEstablished(cookie) && isOver);
    if (!isFormer || nat.direction[entry] !== INBOUND) return;
    this.#stages.life.end(entry, nat.isClosed(entry) ? endOf(nat, entry) : END_REPLACED, nowMs);
    this.#packet.entry = NOT_FOUND;
  }

  #beginInbound(cookie: number, portInside: number, nowMs: number): void {
    const { endpoints } = this.#parts.tables;
    const packet = this.#packet;
    const { inner, destination, dipId } = packet;
    const endpoint = endpoints.find(destination, inner.protocol, inner.destinationPort, dipId);
    if (endpoint === NOT_FOUND || endpoints.isEnded(endpoint)) return; // (T2)
    if (packet.deliveredTo === 0 && this.#parts.tables.carriers.has(packet.slot)) return; // its source is not known
    this.#stages.inbound.createForRequest(packet, endpoint, portInside, nowMs);
    if (packet.entry === NOT_FOUND) return;
    if (packet.deliveredTo !== 0 && isOfEstablished(cookie)) this.#establish(nowMs);
    this.#trackRequest(nowMs);
  }

  /** Completes the new entry of a connection whose handshake the log has left out. */
  #establish(nowMs: number): void {
    const { nat, offload } = this.#parts;
    const { entry, batch, inner } = this.#packet;
    const numberAt = (field: number): number => batch.view.getInt32(inner.transportOffset + field);
    restoreEstablished(nat, entry, numberAt(TCP_SEQUENCE), numberAt(TCP_ACKNOWLEDGEMENT));
    nat.history.opened(entry, nowMs, false);
    nat.queues.move(entry, nat.idleQueue[entry]!, nowMs);
    offload.consider(entry, nowMs);
    this.#stages.pinned.adopted(entry, nowMs);
    this.#stages.sticky.track(entry, nowMs);
  }

  #trackRequest(nowMs: number): void {
    const packet = this.#packet;
    this.#stages.life.track(packet, nowMs);
    if (startsTcpFlow(packet.inner)) this.#stages.redispatch.deliveredSyn(packet, nowMs);
  }

  // ---- from a backend ----

  #parseFromBackend(offset: number, length: number, dipId: number): number {
    const { batch, inner } = this.#packet;
    this.#packet.origin = FROM_BACKEND;
    if (parseIpPacket(batch.view, offset, length, inner) !== NO_FAULT) return NOT_FOUND;
    return this.#parts.tables.findDip(dipId);
  }

  #fromBackend(cookie: number, nowMs: number): void {
    const { nat, offload, kernelSnat } = this.#parts;
    const { life, outbound, redispatch, chance } = this.#stages;
    const packet = this.#packet;
    const { inner, source, destination, slot } = packet;
    packet.entry = nat.findInside(source, destination, inner.sourcePort, inner.destinationPort, inner.protocol, slot);
    if (packet.entry !== NOT_FOUND) this.#parts.tables.assign(packet, nat.dipSlot(packet.entry));
    if (kernelSnat.knows(cookie)) outbound.agreeWithKernel(packet, cookie);
    if (this.#reopensEnded()) return;
    if (isOfReturn(cookie)) {
      redispatch.trackReturned(packet, nowMs);
      return;
    }
    if (packet.entry !== NOT_FOUND) redispatch.trackAnswer(packet, nowMs);
    if (life.refuseLate(packet, nowMs)) return;
    if (!usesEntry(this.#parts, life, packet, nowMs)) {
      this.#beginByBackend(cookie, nowMs);
      return;
    }
    packet.counter = nat.counter[packet.entry]!; // an entry in use
    if (chance.withholdsOldAck(packet, nowMs)) return;
    if (!chance.repeatsLostSynAck(packet)) life.track(packet, nowMs);
    offload.consider(packet.entry, nowMs);
  }

  /** Creates the entry for a backend's packet. A previous process's SNAT sessions are left to `kernel-snat.ts` (B4). */
  #beginByBackend(cookie: number, nowMs: number): void {
    const { tables, kernelSnat } = this.#parts;
    const { life, inbound, outbound } = this.#stages;
    const packet = this.#packet;
    const isFirst = packet.inner.protocol !== PROTOCOL_TCP || startsTcpFlow(packet.inner);
    if (tables.carriers.has(packet.slot)) return; // the packet does not name its client
    tables.assign(packet, tables.portDips.backendSlots[packet.slot]!); // a slot in use
    if (!isOfSession(cookie)) {
      const endpoint = inbound.endpointOfReply(packet, nowMs);
      if (endpoint === NOT_FOUND || tables.endpoints.isEnded(endpoint)) return; // (T2)
      inbound.createForReply(packet, endpoint, nowMs);
    } else if (isFirst && kernelSnat.knows(cookie)) outbound.createForSession(packet, cookie, nowMs);
    if (packet.entry !== NOT_FOUND) life.track(packet, nowMs);
  }
}
