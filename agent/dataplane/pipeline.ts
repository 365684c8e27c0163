/**
 * Path of a packet through a Host Agent (Ananta §3.4). Its origin decides the stage:
 *
 *     from the wire  (from-wire.ts)     decapsulate, DNAT                           -> to a backend
 *     from a backend (from-backend.ts)  reverse NAT, or SNAT (outbound.ts)          -> to the wire
 *     from the host  (here)             health checks                               -> to a backend
 *
 * Replies go straight to the router and not through a MUX: direct server return (Ananta §3.4.1).
 *
 * Packets that the kernel has sent by itself bypass these stages, and are only tracked (`tracker.ts`).
 *
 * Every packet is described by one `HostPacket`, and every stage returns a `Verdict`.
 *
 * Invariants
 *  (P1) No packet leaves for the outside with a DIP as its source: without translation it waits or is dropped. A VIP
 *       that the backend connects to counts as inside.
 *  (P2) A packet from a backend has the backend's own address as its source, or a VIP that it holds with floating IP.
 *       It is not encapsulated.
 *  (P3) Encapsulated packets are accepted from
 *         MUXes that the Managers named
 *         the host that a MUX named as the other end of a flow, for this flow (`fastpath.ts`)
 *         owners of the slots of this host's pools, for segments without a NAT entry (`second-chance.ts`)
 *         hosts of mirrored backends, for copies to a target on this host (`mirrors/`).
 *  (P4) A new flow has passed the security groups of its VIP and of its DIP. Later packets of a flow are not checked
 *       again.
 */
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import type { HostLayout } from "../../lib/dataplane/layouts.js";
import { type PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { NO_FAULT } from "../../lib/packet/fault.js";
import { PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { parseIpPacket } from "../../lib/packet/parse.js";
import { isToTunnel } from "../../lib/packet/tunnel.js";
import { NO_ADDRESS } from "./tables/addresses.js";
import { END_RANGE_GONE } from "./records/flow-ends.js";
import { DipChoice } from "./dip-choice.js";
import { Redispatch } from "./dispatch/redispatch.js";
import { HostFastpath } from "./fastpath.js";
import { OrphanedFlows } from "./flows/orphaned-flows.js";
import { FirstClaims } from "./flows/first-claims.js";
import { FlowLife } from "./flows/flow-life.js";
import { HostFragments } from "./fragments.js";
import { FromBackend } from "./from-backend.js";
import { FromWire } from "./from-wire.js";
import { HostPacket } from "./host-packet.js";
import type { HostParts } from "./host-parts.js";
import { IcmpErrors } from "./icmp-errors.js";
import { InboundEntries } from "./flows/inbound-entries.js";
import { InheritedFlows } from "./offload/inherited-flows.js";
import { MuxMessages } from "./mux-messages.js";
import { SecondChance } from "./second-chance.js";
import type { Circumstances } from "./snat/snat-policies.js";
import { Outbound } from "./snat/outbound.js";
import { StickyClients } from "./flows/sticky-clients.js";
import { PinnedFlowReporter } from "./flows/pinned-flows.js";
import { Tracker } from "./offload/tracker.js";
import { UnloggedConnections } from "./offload/unlogged-connections.js";
import { DONE, HELD, isDrop, type Verdict } from "./verdict.js";
import { PacketSender } from "./packet-sender.js";

/** Number of packets that leave for one that arrives: the packet itself, and an answer to its sender. */
const SENT_PER_PACKET = 2;
/** Maximum number of entries that expire in one tick. */
const EXPIRE_MAX = 4_096;
const TRIM_MS = 10_000;

export interface HostPipelineOptions {
  readonly layout: HostLayout;
  /** Key for the hash of fragments, 8 bytes. */
  readonly hashKey: Uint8Array;
  /** Default time in ms that a first packet and its later fragments wait for a SNAT port. */
  readonly holdMs: number;
}

export class HostPipeline {
  readonly fastpath: HostFastpath;
  readonly fragments: HostFragments;
  readonly chance: SecondChance;
  readonly pinned: PinnedFlowReporter;
  readonly claims: FirstClaims;
  readonly sticky: StickyClients;
  readonly orphaned: OrphanedFlows;
  readonly redispatch: Redispatch;
  readonly tracker: Tracker;
  readonly #parts: HostParts;
  readonly #packet = new HostPacket();
  readonly #sender: PacketSender;
  readonly #life: FlowLife;
  readonly #outbound: Outbound;
  readonly #fromWire: FromWire;
  readonly #fromBackend: FromBackend;
  readonly #inherited: InheritedFlows;
  readonly #unlogged: UnloggedConnections;
  /** Generation of the tables when waiting packets were last tried. */
  #generation = 0;
  #trimAtMs = 0;

  constructor(parts: HostParts, { layout, hashKey, holdMs }: HostPipelineOptions) {
    this.#parts = parts;
    const sender = new PacketSender(parts);
    const life = new FlowLife(parts);
    this.#inherited = new InheritedFlows(parts, life);
    parts.kernelSnat.adopt = (session, nowMs) => this.#inherited.adoptUnlogged(session, nowMs);
    const choice = new DipChoice(parts, life);
    this.chance = new SecondChance(parts, sender, life);
    const messages = new MuxMessages(parts, sender);
    this.orphaned = new OrphanedFlows(parts, messages, life);
    this.pinned = new PinnedFlowReporter(parts, this.chance, this.orphaned, messages);
    this.claims = new FirstClaims(parts, { messages, pinned: this.pinned, life });
    const sticky = (this.sticky = new StickyClients(parts, messages, this.pinned));
    life.onPackets = (entry, nowMs) => sticky.follow(entry, nowMs);
    const redispatch = new Redispatch(parts, { life, pinned: this.pinned, messages });
    this.redispatch = redispatch;
    const icmp = new IcmpErrors(parts, {
      sender,
      life,
      choice,
      redispatch,
      chance: this.chance,
      orphaned: this.orphaned,
    });
    const outbound = new Outbound(parts, sender, life);
    this.fastpath = new HostFastpath(parts, sender);
    const fragments = new HostFragments(parts, sender, layout, hashKey, holdMs);
    this.fragments = fragments;
    this.#sender = sender;
    this.#life = life;
    this.#outbound = outbound;
    const inbound = new InboundEntries(parts, life.unknown, choice);
    const { fastpath, chance, orphaned, pinned, claims } = this;
    this.#unlogged = new UnloggedConnections(parts, { life, pinned, sticky, inherited: this.#inherited });
    const stages = {
      sender,
      life,
      inbound,
      outbound,
      choice,
      redispatch,
      icmp,
      fastpath,
      fragments,
      chance,
      claims,
      sticky,
      unlogged: this.#unlogged,
    };
    this.#fromBackend = new FromBackend(parts, stages);
    this.#fromWire = new FromWire(parts, { ...stages, orphaned, pinned }, this.#fromBackend);
    this.tracker = new Tracker(parts, { ...stages, pinned });
  }

  /** `link`: link that all packets came from; -1: each packet's own link in the batch. */
  process(batch: PacketBatch, link: number, nowMs: number, out: PacketBatch): void {
    const isChanged = this.followTables(nowMs);
    this.#inherited.addSessions(this.#parts.kernelSnat.takeFormer(), nowMs);
    this.#parts.kernelSnat.adoptUnlogged(nowMs);
    // During a capture, the packets of one event-loop turn arrive one by one, so leave room in `out` for them.
    if (isChanged) this.#retryHeld(nowMs, out, Math.max(SENT_PER_PACKET * batch.count, out.offsets.length >>> 1));
    this.#life.unknown.follow(nowMs);
    this.#packet.isRetried = false;
    for (let index = 0; index < batch.count; index++)
      this.#process(batch, index, link < 0 ? batch.links[index]! : link, nowMs, out); // index < count
    this.#parts.offload.flush();
    this.#parts.kernelSnat.flush(nowMs);
  }

  #process(batch: PacketBatch, index: number, link: number, nowMs: number, out: PacketBatch): void {
    const { counters } = this.#parts;
    const packet = this.#packet;
    const offset = batch.offsets[index]!; // index < count, also below
    const length = batch.lengths[index]!;
    counters.receivedPackets++;
    counters.receivedBytes += length;
    packet.batch = batch;
    packet.entry = NOT_FOUND;
    packet.dipId = link;
    const verdict =
      link === WIRE_LINK
        ? this.#fromWire.process(packet, offset, length, nowMs, out)
        : this.#fromBackend.process(packet, offset, length, nowMs, out);
    if (isDrop(verdict)) this.#dropped(verdict, nowMs);
  }

  #dropped(verdict: Verdict, nowMs: number): void {
    const { counters, nat, droppedFlows, endedFlows } = this.#parts;
    counters.drops[verdict]!++;
    const { entry, inner, isFromBackend, dipId } = this.#packet;
    if (entry === NOT_FOUND) droppedFlows.track(inner, verdict, isFromBackend, dipId, nowMs + endedFlows.wallAheadMs);
    else if (nat.isLive(entry)) nat.history.dropped(entry);
  }

  /** Sends the host's own health checks, each to the backend of its link. They are not counted as received. */
  processFromHost(batch: PacketBatch, out: PacketBatch): void {
    const { counters } = this.#parts;
    for (let i = 0; i < batch.count; i++) {
      const verdict = this.#sendHealthCheck(batch, i, out);
      if (isDrop(verdict)) counters.drops[verdict]!++;
    }
  }

  tick(nowMs: number, out: PacketBatch): void {
    const { nat, held, offload } = this.#parts;
    this.followTables(nowMs);
    this.#inherited.addSessions(this.#parts.kernelSnat.takeFormer(), nowMs);
    this.#parts.answers.tick(nowMs, out);
    this.#avoidDownMembers(nowMs);
    this.#unlogged.tick(nowMs);
    this.#parts.rules.tick(nowMs);
    offload.tick(nowMs);
    this.#parts.sources.tick(nowMs);
    for (const entry of this.#inherited.lost(nowMs)) this.#life.end(entry, END_RANGE_GONE, nowMs);
    // Keepalives and resets use at most half of the batch. Entries that find no room expire with a later tick.
    const otherPackets = out.offsets.length >>> 1;
    for (let budget = EXPIRE_MAX; budget > 0 && out.freePackets > otherPackets; budget--) {
      const entry = nat.nextExpired(nowMs);
      if (entry === NOT_FOUND) break;
      this.#life.expired(entry, nowMs, out);
    }
    // Expired packets are answered even if a port is free by now: their senders no longer wait for a connection.
    while (out.freePackets > 0) {
      const record = held.expired(nowMs);
      if (record === NOT_FOUND) break;
      this.#outbound.expire(this.#packet, record, nowMs, out);
    }
    this.#retryHeld(nowMs, out, 0);
    this.fragments.tick(nowMs);
    this.#parts.paths.expire(nowMs);
    this.#parts.tables.owners.tick();
    this.redispatch.tick(nowMs, out);
    this.claims.tick(nowMs, out);
    this.pinned.tick(nowMs, out);
    this.sticky.tick(nowMs, out);
    this.orphaned.tick(nowMs, out);
    this.#life.tick(nowMs, out);
    this.#parts.kernelSnat.tick(nowMs, this.#circumstances(nowMs));
    if (nowMs >= this.#trimAtMs) this.#trim(nowMs);
  }

  /** Frees the memory of flows that have ended. */
  #trim(nowMs: number): void {
    const { nat, copy, addresses, offload } = this.#parts;
    this.#trimAtMs = nowMs + TRIM_MS;
    nat.records.trim((first, end) => copy.isEmpty(first, end));
    addresses.records.trim();
    offload.trim();
  }

  /** Makes this host's choice of a DIP skip the members that it has reported as down, as the MUXes do. */
  #avoidDownMembers(nowMs: number): void {
    const { tables, answers, rules } = this.#parts;
    if (!tables.owners.avoid(answers.reportedDown(nowMs))) return;
    tables.selectionVersion++;
    rules.tablesChanged(nowMs);
  }

  #circumstances(nowMs: number): Circumstances {
    const hasUnknownDatagrams = this.#life.unknown.hasInbound(PROTOCOL_UDP, nowMs);
    const { fabricMtuBytes, rules } = this.#parts;
    return { fabricMtuBytes, hasUnknownDatagrams, hasAllEndpoints: rules.hasAllEndpoints };
  }

  /** See `UnknownFlows.restarted`. */
  restarted(tookOver: boolean): void {
    this.#life.unknown.restarted(tookOver);
  }

  /** Creates entries for flows in the copy of the former process, as soon as the tables have their DIPs. */
  inherit(indexes: readonly number[]): void {
    this.#inherited.addCopied(indexes);
  }

  /** Updates gates, offloaded flows and leases before the next packet. Returns true if the tables have changed. */
  followTables(nowMs: number): boolean {
    const { tables, offload, rules } = this.#parts;
    offload.nowMs = nowMs;
    tables.followGates(nowMs);
    const isChanged = this.#generation !== tables.generation();
    if (isChanged) {
      rules.tablesChanged(nowMs);
      this.#inherited.tablesChanged(nowMs);
    }
    rules.followLeases();
    this.redispatch.followTables();
    this.sticky.followTables(nowMs);
    return isChanged;
  }

  /** Removes a NAT entry for a reason outside the packet path. `end`: index in `FLOW_ENDS`. */
  endFlow(entry: number, end: number, nowMs: number): void {
    this.#life.end(entry, end, nowMs);
  }

  /** See `FlowLife.abort`. */
  abortFlow(entry: number, end: number, nowMs: number): void {
    this.#life.abort(entry, end, nowMs);
  }

  #sendHealthCheck(batch: PacketBatch, i: number, out: PacketBatch): Verdict {
    const { tables } = this.#parts;
    const packet = this.#packet;
    packet.batch = batch;
    packet.dipId = batch.links[i]!; // i < count, also below
    packet.slot = tables.findDip(packet.dipId);
    if (packet.slot === NOT_FOUND) return DROP.unknown_link;
    const fault = parseIpPacket(batch.view, batch.offsets[i]!, batch.lengths[i]!, packet.inner);
    if (fault !== NO_FAULT) return fault;
    const { protocol, destinationPort: port } = packet.inner;
    const flow = { direction: "in", protocol, port, peer: NO_ADDRESS, through: [], isHealthCheck: true } as const;
    if (!tables.security.allows(tables.groupsOf(packet.slot), flow)) return DROP.security_group;
    // Other hosts trust tunnel packets from a carrier's address, so a health check must not look like one.
    if (tables.carriers.has(packet.slot) && isToTunnel(batch.view, packet.inner)) return DROP.forbidden_protocol;
    if (!this.#parts.sources.expectAnswers(packet)) return DROP.no_source_port;
    return this.#sender.copy(packet, packet.dipId, out) < 0 ? DROP.output_full : DONE;
  }

  /** Sends the waiting packets that have a port by now, oldest first. Leaves room for `others` packets in `out`. */
  #retryHeld(nowMs: number, out: PacketBatch, others: number): void {
    const { tables, held } = this.#parts;
    const packet = this.#packet;
    this.#generation = tables.generation();
    packet.isRetried = true;
    let record = held.oldest();
    while (record !== NOT_FOUND && out.freePackets > others) {
      const next = held.newer(record);
      packet.batch = held.store;
      packet.dipId = tables.dipId(held.dipSlot[record]!);
      const verdict = this.#fromBackend.process(packet, held.offset(record), held.lengths[record]!, nowMs, out);
      if (verdict !== HELD) {
        if (isDrop(verdict)) this.#dropped(verdict, nowMs);
        held.remove(record);
      }
      record = next;
    }
  }
}
