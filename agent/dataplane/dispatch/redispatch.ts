/**
 * The host's part of redispatch. A SYN that its backend does not accept goes back to the MUX, which sends it to another
 * member (`mux/dataplane/dispatch/returned-syns.ts`). The kernels do that by themselves for the first refusal of a SYN
 * (`agent/kernel/bpf/host-returns.h`).
 *
 *     SYN -> the member is full                            --+
 *         -> backend -> reset or "unreachable": withheld   --+--> SYN to its MUX, "avoid this port" to all MUXes
 *                    -> no answer in time                  --+
 *                    -> SYN-ACK -> client
 *
 * Invariants
 *  (R1) Only one backend's answer reaches the client. The entry of a returned SYN stays, and a late answer is withheld.
 *       The kernel stops translating one tick before the SYN is returned, so all it has passed is in the log by then.
 *  (R2) Only a SYN that has passed the security groups, and that its backend has not denied, is returned.
 *  (R3) A refusal reaches the client only if all members are closed. While this process is late, it is enough that
 *       the candidates are closed which the MUX's kernel can try. A last try has no time limit.
 *  (R4) Replies from a floating VIP may bypass this host. Timeouts apply only after the host has seen a reply.
 */
import type { DipId } from "../../../lib/core/brands.js";
import { DROP } from "../../../lib/dataplane/drop-reasons.js";
import { MEMBER_LOADS, PORT_REPORT } from "../../../lib/dataplane/host-message.js";
import { MEMBER_LOADS_MAX, writeMemberLoads, writePortReport } from "../../../lib/dataplane/member-reports.js";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import type { PacketHeader } from "../../../lib/packet/header.js";
import { isUnreachable } from "../../../lib/packet/icmp.js";
import { isFragment } from "../../../lib/packet/ipv4.js";
import { ALL_CLOSED, LAST_TRY, readBackendTag, TAG_BITS, tagOf } from "../../../lib/packet/backend-tag.js";
import { TCP_ACK, TCP_ACKNOWLEDGEMENT, TCP_RST, TCP_SEQUENCE, TCP_SYN } from "../../../lib/packet/tcp.js";
import type { FlowLife } from "../flows/flow-life.js";
import { HALF_OPEN } from "../flows/nat-queues.js";
import { INBOUND } from "../flows/nat-state.js";
import type { PinnedFlowReporter } from "../flows/pinned-flows.js";
import { hasAckOfRemote, hasSeenBackend, isAborted, isReturned } from "../flows/tcp-track.js";
import { FROM_MUX, type HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import type { MuxMessages } from "../mux-messages.js";
import type { PortCheck } from "../health-check-host.js";
import { END_RETURNED_CLOSED, END_RETURNED_FULL, END_RETURNED_SILENT } from "../records/flow-ends.js";
import { REMOTE } from "../records/flow-history.js";
import { CONTINUE, type Verdict } from "../verdict.js";
import { OpenConnections } from "./open-connections.js";
import type { Failure, PortWatch } from "./port-watch.js";
import { type Service, Services } from "./services.js";
import { OVERDUE, TIMED, WaitingSyns } from "./waiting-syns.js";

const ENDS = { closed: END_RETURNED_CLOSED, silent: END_RETURNED_SILENT, full: END_RETURNED_FULL } as const;
/** Minimum SYN timeout in ms for a client with affinity, which would lose its session at another backend. */
const AFFINITY_PATIENCE_MS = 250;
/** Time in ms from taking a timed-out SYN's flow out of the kernel until the SYN is returned (R1): half a tick. */
const OVERDUE_MS = 10;
/** Maximum distance between acknowledgement numbers of one connection, unless much data is in flight. */
const NEAR_BYTES = 65_535;
/** Bytes that may be in flight to the client of an aborted connection. Its ACK of them must get a reset. */
const IN_FLIGHT_BYTES = 2 ** 25;

interface RedispatchStages {
  readonly life: FlowLife;
  readonly pinned: PinnedFlowReporter;
  readonly messages: MuxMessages;
}

export class Redispatch {
  readonly #parts: HostParts;
  readonly #stages: RedispatchStages;
  readonly #services: Services;
  readonly #connections: OpenConnections;
  readonly #syns: WaitingSyns;
  /** Ports with a recent failure, which still need checks or announcements (`PortWatch.isSettled`). */
  readonly #watched = new Map<PortWatch, Service>();

  constructor(parts: HostParts, stages: RedispatchStages) {
    this.#parts = parts;
    this.#stages = stages;
    this.#services = new Services(parts.tables, parts.nat, stages.life.unknown);
    this.#connections = new OpenConnections(parts, this.#services);
    this.#syns = new WaitingSyns(parts.nat.records);
    stages.life.onChange = (entry, isGone) => {
      this.#connections.update(entry, isGone);
      stages.pinned.update(entry, isGone);
      if (isGone) this.#syns.remove(entry);
    };
  }

  // ---- segments of clients, each with a NAT entry ----

  /** Handles a SYN that has been tracked. `CONTINUE`: the caller delivers it to its backend. */
  syn(packet: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    const { entry, outer } = packet;
    const service = this.#begin(packet);
    if (service === undefined) return CONTINUE;
    if (!this.#stages.life.isUnanswered(entry) || this.#connections.reserve(service, entry, nowMs)) {
      this.#awaitAnswer(packet, service, nowMs);
      return CONTINUE;
    }
    this.#syns.add(packet, this.#parts.addresses.findSource(outer));
    this.#fail(service, "full", nowMs);
    this.#giveBack(entry, service, "full", nowMs, out);
    return DROP.redispatched;
  }

  /** As `syn`, for a SYN that the kernel has already delivered because the member had room. */
  deliveredSyn(packet: HostPacket, nowMs: number): void {
    const service = this.#begin(packet);
    if (service === undefined) return;
    if (this.#stages.life.isUnanswered(packet.entry)) this.#connections.trackReserved(service, packet.entry, nowMs);
    this.#awaitAnswer(packet, service, nowMs);
  }

  /** Returns the service of a SYN; undefined: the SYN is never returned. */
  #begin({ entry, origin, batch, outer, inner, dipId }: HostPacket): Service | undefined {
    const { life, pinned } = this.#stages;
    const service = origin === FROM_MUX && !isFragment(inner.fragment) ? this.#services.ofEntry(entry) : undefined;
    this.#syns.remove(entry);
    if (service === undefined || !life.isUnanswered(entry)) return service;
    const tag = readBackendTag(batch.view, outer);
    pinned.setDispatched(entry, (tag & TAG_BITS) === tagOf(dipId) || tag === ALL_CLOSED, service.leastConnections);
    return service;
  }

  #awaitAnswer(packet: HostPacket, service: Service, nowMs: number): void {
    const { addresses, tables } = this.#parts;
    const { entry, batch, outer, dipId } = packet;
    const syns = this.#syns;
    const tag = readBackendTag(batch.view, outer);
    if (!service.redispatches || tag === ALL_CLOSED) return; // (R3)
    syns.add(packet, addresses.findSource(outer));
    if ((tag & TAG_BITS) === tagOf(dipId) && (tag & LAST_TRY) !== 0) return;
    if (service.item.floating === true && !service.port.hasAnswered) return; // (R4)
    const patienceMs = Math.max(service.port.patienceMs, service.hasAffinity ? AFFINITY_PATIENCE_MS : 0);
    if (syns.has(entry) && tables.owners.isShared(service.poolId)) syns.setStage(entry, TIMED, nowMs + patienceMs);
  }

  /** True for a segment that would complete a handshake with a full member. The client retransmits it. */
  mustWait({ entry, inner }: HostPacket, nowMs: number): boolean {
    if (!this.#connections.hasLimits || (inner.tcpFlags & (TCP_SYN | TCP_RST)) !== 0) return false;
    return this.#parts.nat.state(entry) === HALF_OPEN && this.#connections.isFullFor(entry, nowMs);
  }

  /** True if the segment's entry is over, and another member may have a newer connection with the same ports. */
  mayBeElsewhere({ entry, batch, inner }: HostPacket): boolean {
    const { nat } = this.#parts;
    if (!nat.isClosed(entry)) return false;
    if (isReturned(nat, entry)) return true;
    if ((inner.tcpFlags & TCP_ACK) === 0 || !(hasSeenBackend(nat, entry) || nat.history.hasSynAck(entry))) return false;
    const distance = (batch.view.getInt32(inner.transportOffset + TCP_ACKNOWLEDGEMENT) - nat.ackOutside[entry]!) | 0;
    const wasAborted = isAborted(nat, entry); // by an operator or the end of a drain, perhaps without a known ACK
    if (distance >= -NEAR_BYTES && distance <= (wasAborted ? IN_FLIGHT_BYTES : NEAR_BYTES)) return false;
    if (nat.direction[entry] !== INBOUND) return false;
    return !wasAborted || hasAckOfRemote(nat, entry) || this.#services.ofEntry(entry) !== undefined;
  }

  // ---- answers of backends, each with a NAT entry; true: the client must not get it ----

  /** Ends the wait for an answer if the segment is a SYN-ACK. */
  trackAnswer({ entry, inner }: HostPacket, nowMs: number): void {
    const { nat } = this.#parts;
    if ((inner.tcpFlags & (TCP_SYN | TCP_RST | TCP_ACK)) !== (TCP_SYN | TCP_ACK)) return;
    this.#syns.remove(entry);
    // A repeated SYN-ACK, or the answer to a repeated SYN, says nothing about the backend's speed.
    const isFirst = !hasSeenBackend(nat, entry) && nat.history.repeated(entry, REMOTE) === 0;
    if (isFirst) this.#services.ofEntry(entry)?.port.answered(nat.history.ageMs(entry, nowMs));
  }

  /** Tracks a refusal whose SYN the kernel has returned. The kernel's flow stays: a newer one may have its ports. */
  trackReturned(packet: HostPacket, nowMs: number): void {
    const { nat } = this.#parts;
    const { entry } = packet;
    const service = entry === NOT_FOUND ? undefined : this.#services.ofEntry(entry);
    if (service === undefined) return;
    this.#fail(service, "closed", nowMs);
    this.#syns.remove(entry);
    if (nat.state(entry) === HALF_OPEN) this.#stages.life.giveUp(entry, END_RETURNED_CLOSED, nowMs);
    else if (!isReturned(nat, entry)) this.#stages.life.track(packet, nowMs); // the refusal ends an earlier connection
  }

  withholdsSegment(packet: HostPacket, nowMs: number, out: PacketBatch): boolean {
    const { nat } = this.#parts;
    const { entry, batch, inner } = packet;
    const flags = inner.tcpFlags & (TCP_SYN | TCP_RST | TCP_ACK);
    this.trackAnswer(packet, nowMs);
    // A reset before the answer to the SYN: another member has accepted a copy of it. Second chance takes over.
    if (flags === TCP_RST && this.#syns.has(entry) && this.#stages.life.isUnanswered(entry))
      this.#stages.life.mayBeElsewhere(entry);
    if (flags !== (TCP_RST | TCP_ACK)) return false;
    // RFC 9293 §3.10.7.1: the reset of a closed port has sequence number 0.
    if (batch.view.getInt32(inner.transportOffset + TCP_SEQUENCE) !== 0) return false;
    if (!this.#syns.has(entry)) return this.#hasAccepted(entry);
    if (!this.#refused(entry, nowMs, out)) return false;
    if (!isReturned(nat, entry)) this.#stages.life.track(packet, nowMs); // the refusal ends an earlier connection
    return true;
  }

  /** True if the backend's ICMP error must be withheld. `sequence`: the sequence number of the quoted segment. */
  withholdsError(entry: number, error: PacketHeader, sequence: number, nowMs: number, out: PacketBatch): boolean {
    if (!this.#syns.has(entry) || this.#syns.sequence(entry) !== sequence) return false;
    if (isUnreachable(error)) return this.#refused(entry, nowMs, out);
    this.#syns.remove(entry); // (R1), (R2): the error is the backend's answer, such as "prohibited"
    return false;
  }

  /** True if the backend has accepted another copy of the SYN. Its refusal of this one must not end that handshake. */
  #hasAccepted(entry: number): boolean {
    const { nat } = this.#parts;
    const isAnswered = nat.state(entry) === HALF_OPEN && hasSeenBackend(nat, entry);
    return isAnswered && this.#services.ofEntry(entry)?.redispatches === true;
  }

  #refused(entry: number, nowMs: number, out: PacketBatch): boolean {
    const service = this.#services.ofEntry(entry);
    if (service === undefined) return false;
    this.#fail(service, "closed", nowMs);
    // With no other member in the pool, the MUX would only send the SYN here again.
    if (service.port.state(nowMs) === "closed" && !this.#parts.tables.owners.isShared(service.poolId)) return false;
    this.#giveBack(entry, service, "closed", nowMs, out);
    return true;
  }

  // ---- time, tables and health checks ----

  followTables(): void {
    this.#connections.follow();
  }

  tick(nowMs: number, out: PacketBatch): void {
    this.#syns.takeDue(nowMs, (entry, stage) => this.#timeOut(entry, stage, nowMs, out));
    for (const [port, service] of this.#watched) {
      if (port.announces(nowMs)) this.#report(service, null, nowMs, out);
      if (port.isSettled(nowMs)) this.#watched.delete(port);
    }
    const loads = this.#connections.tick(nowMs);
    for (let at = 0; at < loads.length; at += MEMBER_LOADS_MAX) {
      const content = writeMemberLoads(loads.slice(at, at + MEMBER_LOADS_MAX));
      this.#stages.messages.send({ kind: MEMBER_LOADS, dipId: loads[at]!.dipId, content }, out);
    }
  }

  /** True while ticks must be frequent. */
  get isWatching(): boolean {
    return this.#watched.size > 0;
  }

  dueChecks(nowMs: number): readonly PortCheck[] {
    return [...this.#watched.values()]
      .filter(({ port }) => port.startsCheck(nowMs))
      .map(({ poolId, item, port }) => ({
        poolId,
        endpoint: item,
        done: (answer, atMs) => port.checked(answer, atMs),
      }));
  }

  portChecked(dipId: DipId, dipPort: number, isOpen: boolean, nowMs: number): void {
    for (const { item, port } of this.#services.ofDip(dipId))
      if (item.dipPort === dipPort) port.healthChecked(isOpen, nowMs);
  }

  #timeOut(entry: number, stage: number, nowMs: number, out: PacketBatch): void {
    const service = this.#stages.life.isUnanswered(entry) ? this.#services.ofEntry(entry) : undefined;
    if (service === undefined || service.port.returns.available(nowMs) === 0) return;
    const { nat, rules, addresses } = this.#parts;
    const backend = { dipId: service.item.dipId, dip: addresses.wordsOf(nat.dip(entry)), dipPort: nat.dipPort(entry) };
    // (R1) In a flood, the log may have one copy of the SYN, and lack the answer to another.
    if (rules.findUnlogged(backend, addresses.wordsOf(nat.remote(entry)), nat.remotePortInside(entry)) !== null) return;
    if (stage === TIMED || out.freePackets < out.offsets.length / 2) {
      this.#parts.offload.takeBack(entry); // (R1)
      this.#syns.setStage(entry, OVERDUE, nowMs + OVERDUE_MS);
      return;
    }
    this.#fail(service, "silent", nowMs);
    this.#giveBack(entry, service, "silent", nowMs, out);
  }

  #fail(service: Service, failure: Failure, nowMs: number): void {
    service.port.failed(failure, nowMs);
    this.#watched.set(service.port, service);
  }

  /** Returns the SYN to its MUX and ends the handshake. If the SYN cannot be returned, the client retransmits it. */
  #giveBack(entry: number, service: Service, failure: Failure, nowMs: number, out: PacketBatch): void {
    const { nat, tables } = this.#parts;
    const syns = this.#syns;
    const isHandshake = nat.state(entry) === HALF_OPEN;
    const wasAnswered = isHandshake && hasSeenBackend(nat, entry); // (R1)
    const mayReturn = syns.has(entry) && !wasAnswered && tables.isMux(syns.mux(entry));
    const told = mayReturn && service.port.returns.take(nowMs) ? [syns.mux(entry)] : [];
    if (told.length > 0) this.#report(service, syns.packet(entry), nowMs, out, told);
    const others = tables.muxAddresses().filter((mux) => !told.includes(mux));
    if (service.port.announces(nowMs)) this.#report(service, null, nowMs, out, others);
    syns.remove(entry);
    if (!isHandshake) return;
    this.#parts.offload.takeBack(entry);
    this.#stages.life.giveUp(entry, ENDS[failure], nowMs);
  }

  #report(
    { item, port }: Service,
    syn: Uint8Array | null,
    nowMs: number,
    out: PacketBatch,
    muxes?: readonly number[],
  ): void {
    const report = { vipId: item.vipId, port: item.port, state: port.state(nowMs), avoidMs: port.avoidMs(nowMs), syn };
    this.#stages.messages.send({ kind: PORT_REPORT, dipId: item.dipId, content: writePortReport(report) }, out, muxes);
  }
}
