/**
 * Lifecycle of NAT entries: which packets keep an entry alive, and how entries end.
 *
 *     idle TCP: keepalive to the backend --answer--> stays
 *                                        \--RST or no answer--> reset to both ends, unless the rule forbids it
 *
 * An idle time therefore ends only dead connections, and both ends learn of it.
 *
 *     half-closed: keepalive to the backend after four minutes --RST--> ends, and its port is free
 *                                                              \--else--> reset to both ends after the idle time
 *
 *     abort, by an operator or a drain: reset to both ends --further segment--> answered with another reset
 *
 * A TCP peer ignores the first reset if it has received data since its last acknowledgement (RFC 5961 §3.2). It then
 * acknowledges this data, which shows the sequence number that it accepts. That ACK may be lost, and a backend that
 * only receives would wait forever, so the backend gets a keepalive a second later. A host that lacks the sequence
 * numbers after a restart sends a keepalive first.
 */
import { DROP } from "../../../lib/dataplane/drop-reasons.js";
import { type PacketBatch, WIRE_LINK } from "../../../lib/dataplane/packet-batch.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { TCP_ACK, TCP_FIN, TCP_RST, TCP_SEQUENCE, TCP_SYN } from "../../../lib/packet/tcp.js";
import { startsTcpFlow } from "../../../lib/packet/parse.js";
import { answerReset } from "../answers.js";
import { BEGUN, REDISPATCHED, RESET_BY_HOST, RESET_BY_MEMBER, RESET_BY_REMOTE } from "../counters.js";
import { END_REPLACED, endOf } from "../records/flow-ends.js";
import { BACKEND, REMOTE } from "../records/flow-history.js";
import type { HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import { sendKeepalive, sendResets } from "./idle-answers.js";
import { CLOSING, HALF_OPEN, KEEPALIVE, UDP_ACTIVE, UDP_ANSWERED, UDP_UNANSWERED } from "./nat-queues.js";
import { INBOUND, OUTBOUND } from "./nat-state.js";
import { LateKeepalives } from "./late-keepalives.js";
import { followEndpoint } from "./reused-entries.js";
import {
  abortTcp,
  awaitsEnd,
  hasSeenBackend,
  isAborted,
  isFirstFin,
  isForeign,
  isHalfClosed,
  isReturned,
  knowsSequences,
  learnNumbers,
  learnSequences,
  markForeign,
  mayStillLive,
  repeatsSynAck,
  restartTcp,
  trackSummary,
  trackTcp,
  wasResetByRemote,
} from "./tcp-track.js";
import { CONTINUE, type Verdict } from "../verdict.js";
import type { SegmentSummary } from "../offload/segment-summary.js";
import { UnknownFlows } from "./unknown-flows.js";
import { type Outbox, WaitingResets } from "./waiting-resets.js";

/**
 * Only DNS flows end soon after the answer: each query may use a new port. All others live for `udpMs` (RFC 4787
 * REQ-5), and so does a DNS flow with more queries than answers.
 */
const DNS_PORT = 53;

/** Time in ms after which a backend that knows a connection has answered a segment. */
const ANSWER_MS = 1_000;
/** Number of unanswered segments that count as silence. One may have been lost, or may need no answer. */
const SILENT_SEGMENTS = 3;

/**
 * Minimum lifetime in ms of an entry whose reset was withheld. The client's next segment must find the entry, and may
 * be a keepalive (75 s apart on Linux) or a late retransmission (120 s).
 */
const REFUSED_MS = 240_000;

/**
 * Age in ms below which the entry of a returned SYN causes no resets. The SYN may come again, and a reset could end
 * that handshake. Linux retransmits a SYN-ACK after 1 and 3 s, so the second retransmission gets the reset.
 */
const UNDECIDED_MS = 2_500;

export class FlowLife {
  readonly unknown: UnknownFlows;
  /** Called when the state of a TCP entry may have changed, and with `isGone` before any entry is removed. */
  onChange: (entry: number, isGone: boolean) => void = () => undefined;
  /** Called after the packets of an entry have been tracked. */
  onPackets: (entry: number, nowMs: number) => void = () => undefined;
  readonly #parts: HostParts;
  readonly #resets = new WaitingResets();
  readonly #keepalives: LateKeepalives;

  constructor(parts: HostParts) {
    this.#parts = parts;
    this.unknown = new UnknownFlows(parts.offload.kernelStats);
    this.#keepalives = new LateKeepalives(parts);
    parts.offload.onLostEnd = (entry) => {
      parts.kernelSnat.changed(entry);
      this.#changed(entry, false);
    };
    parts.sources.endFlow = (entry, nowMs) =>
      this.end(entry, parts.nat.isClosed(entry) ? endOf(parts.nat, entry) : END_REPLACED, nowMs);
  }

  #changed(entry: number, isGone: boolean): void {
    this.#parts.sources.changed(entry, isGone);
    this.onChange(entry, isGone);
  }

  tick(nowMs: number, out: PacketBatch): void {
    this.unknown.tick(nowMs);
    this.#resets.send(out);
    this.#keepalives.send(nowMs, out);
  }

  /**
   * True if the backend's reset answers the client's ACK of another backend's SYN-ACK. Such a reset has that
   * acknowledgement number as its sequence number (RFC 9293 §3.10.7.4).
   */
  refusesOtherHandshake({ entry, batch, inner }: HostPacket): boolean {
    const { nat, offload } = this.#parts;
    offload.read(entry);
    return nat.history.awaitsOtherAck(entry, batch.view.getInt32(inner.transportOffset + TCP_SEQUENCE));
  }

  /** Marks the connection as possibly another host's. Its segments must pass the pipeline to be forwarded there. */
  mayBeElsewhere(entry: number): void {
    this.#parts.offload.takeBack(entry);
    markForeign(this.#parts.nat, entry, true);
  }

  /**
   * True for an inbound TCP entry whose connection the backend has refused, or about which it stays silent after a
   * restart. This holds for as long as the entry lives. A carried entry's silence does not count: its source shows that
   * the backend got the SYN.
   */
  isForeign(entry: number, nowMs: number): boolean {
    const { nat, tables } = this.#parts;
    if (isForeign(nat, entry)) return true;
    const isSilent =
      this.unknown.isAfterRestart(nowMs) &&
      this.isUnanswered(entry) &&
      !tables.carriers.has(nat.dipSlot(entry)) &&
      nat.history.packets(entry, REMOTE) >= SILENT_SEGMENTS &&
      nat.queues.idleMs(entry, nowMs) >= ANSWER_MS;
    if (isSilent) markForeign(nat, entry, true);
    return isSilent;
  }

  /** Clears the mark of `mayBeElsewhere`, so that the backend's answer reaches the client. */
  isOnlyHere(entry: number): void {
    markForeign(this.#parts.nat, entry, false);
  }

  /** True for an inbound connection in which the backend has sent nothing. The remote may have begun with a FIN. */
  isUnanswered(entry: number): boolean {
    const { nat } = this.#parts;
    return (
      nat.queues.queueOf[entry] === HALF_OPEN &&
      nat.direction[entry] === INBOUND &&
      !hasSeenBackend(nat, entry) &&
      nat.history.packets(entry, BACKEND) === 0
    );
  }

  /**
   * Creates an outbound entry for a datagram that comes from another port of a remote address to which the backend has
   * sent (RFC 4787 REQ-8). It shares the VIP's port with the flow in `sibling`. `packet.entry` stays `NOT_FOUND` if the
   * backend has a flow to this port already, or if there is no room.
   */
  followOtherPort(packet: HostPacket, sibling: number, nowMs: number): void {
    const { nat, ports, mappings } = this.#parts;
    const { flow, source, inner, slot } = packet;
    const { sourcePort, protocol } = inner;
    const [dip, dipPort] = [nat.dip(sibling), nat.dipPort(sibling)];
    if (nat.findInside(dip, source, dipPort, sourcePort, protocol, slot) !== NOT_FOUND) return;
    flow.slot = slot;
    flow.protocol = protocol;
    flow.setInside(dip, dipPort);
    flow.setRemote(source, sourcePort);
    flow.setVip(nat.vip(sibling), nat.vipPort(sibling));
    const entry = nat.create(flow, OUTBOUND, UDP_ACTIVE, nowMs);
    if (entry === NOT_FOUND) return;
    const [range, use] = [nat.range[sibling]!, nat.use[sibling]!];
    if (nat.sharesPort(sibling)) {
      mappings.share(use);
      nat.takeMapping(entry, range, use);
    } else {
      ports.share(range, use, nowMs);
      nat.takePort(entry, range, use);
    }
    nat.counter[entry] = nat.counter[sibling]!;
    nat.idleQueue[entry] = nat.idleQueue[sibling]!;
    packet.entry = entry;
  }

  /** Updates state and lifetime of `packet.entry`. */
  track(packet: HostPacket, nowMs: number): void {
    const { nat, offload, kernelSnat, traffic } = this.#parts;
    const { entry, inner, isFromBackend, batch } = packet;
    const side = isFromBackend ? BACKEND : REMOTE;
    kernelSnat.changed(entry);
    if (inner.protocol === PROTOCOL_TCP) {
      // Read the kernel's record first. Its packets must not count for a new connection that a SYN begins, and the
      // sequence number of a RST is compared with the last acknowledgement.
      let pauseMs = 0;
      if (isFirstFin(nat, packet)) pauseMs = offload.readAtFin(packet, nowMs);
      else if ((inner.tcpFlags & (TCP_SYN | TCP_RST | TCP_FIN)) !== 0) offload.read(entry);
      if ((inner.tcpFlags & TCP_SYN) !== 0) this.#trackSyn(packet, nowMs);
      const mayBeFirstReset = (inner.tcpFlags & TCP_RST) !== 0 && awaitsEnd(nat, entry);
      const wasReset = isFromBackend && nat.isClosed(entry);
      trackTcp(nat, packet, nowMs);
      if (pauseMs > 0) nat.history.closed(entry, nowMs, pauseMs);
      if (wasReset && !nat.isClosed(entry)) this.#keepalives.add(entry, nowMs);
      if (mayBeFirstReset && !awaitsEnd(nat, entry))
        traffic.count(entry, isFromBackend ? RESET_BY_MEMBER : RESET_BY_REMOTE);
      nat.history.count(entry, side, inner, batch.view, nowMs);
      if (batch.segmentBytes !== 0) nat.history.countJoined(entry, side, inner, batch.segmentBytes);
      offload.follow(entry, inner.tcpFlags);
      this.#changed(entry, false);
      this.onPackets(entry, nowMs);
      return;
    }
    nat.history.count(entry, side, inner, batch.view, nowMs);
    const isAnswer =
      !isFromBackend &&
      nat.direction[entry] === OUTBOUND &&
      inner.sourcePort === DNS_PORT &&
      inner.protocol === PROTOCOL_UDP &&
      nat.history.hasAllAnswers(entry);
    const state = nat.state(entry);
    const wasAnswered = isFromBackend || state !== UDP_UNANSWERED;
    // In a crowded table a newly answered flow stays evictable (N4). Its next datagram restores its idle time.
    const mayBeFlood = isFromBackend && state === UDP_UNANSWERED && nat.isCrowded;
    const isShort = wasAnswered && this.#parts.sources.isShort(entry);
    const queue =
      isAnswer || mayBeFlood || isShort ? UDP_ANSWERED : wasAnswered ? nat.idleQueue[entry]! : UDP_UNANSWERED;
    if (state === queue) nat.queues.touch(entry, nowMs);
    else nat.queues.move(entry, queue, nowMs);
    this.onPackets(entry, nowMs);
  }

  /** Updates the entry of a logged packet with the segments that have followed it. */
  follow(entry: number, summary: SegmentSummary, nowMs: number): void {
    const { nat, offload, kernelSnat, direct } = this.#parts;
    const hasFin = summary.hasFin(summary.closer);
    kernelSnat.changed(entry);
    if (hasFin) offload.read(entry);
    if (summary.hasData(REMOTE)) direct.awaitPeer(entry, nowMs);
    const wasReset = nat.isClosed(entry) && wasResetByRemote(nat, entry);
    trackSummary(nat, entry, summary, nowMs);
    if (wasReset && !nat.isClosed(entry)) this.#keepalives.add(entry, nowMs);
    if (hasFin) offload.follow(entry, TCP_FIN);
    offload.consider(entry, nowMs);
    this.#changed(entry, false);
    this.onPackets(entry, nowMs);
  }

  /**
   * A new connection may begin with the ports of an old one. A SYN of the remote may be forged, so it ends an open
   * connection only when the backend answers with SYN-ACK (RFC 5961 §4.2). A SYN of the backend itself ends it at once.
   */
  #trackSyn(packet: HostPacket, nowMs: number): void {
    const { nat, direct, traffic } = this.#parts;
    const { entry, batch, inner, isFromBackend } = packet;
    if (startsTcpFlow(inner)) direct.forget(entry); // MUXes may send a new connection elsewhere
    const isOpen = nat.queues.queueOf[entry] !== HALF_OPEN && !nat.isClosed(entry);
    const isOfInitiator = isFromBackend === (nat.direction[entry] === OUTBOUND);
    const begins = startsTcpFlow(inner)
      ? isOfInitiator && (nat.isClosed(entry) || isFromBackend)
      : !isOfInitiator && isFromBackend && !repeatsSynAck(nat, packet);
    if (begins && (isOpen || nat.isClosed(entry))) this.restart(entry, nowMs);
    if (nat.tcpFlags[entry] === 0) traffic.count(entry, BEGUN); // the first segment, not its copies
    if (isFromBackend && !isOfInitiator)
      nat.history.sentSynAck(entry, batch.view.getInt32(inner.transportOffset + TCP_SEQUENCE));
  }

  /** Ends the entry's old connection, and reuses the entry for a new one with the same ports. */
  restart(entry: number, nowMs: number): void {
    const { nat, endedFlows, traffic } = this.#parts;
    traffic.flowEnds(entry);
    endedFlows.push(entry, nat.isClosed(entry) ? endOf(nat, entry) : END_REPLACED, nowMs);
    restartTcp(nat, entry, nowMs);
    followEndpoint(this.#parts, entry);
  }

  /** Ends an entry that is past its lifetime, unless it lingers, or gets a keepalive first. */
  expired(entry: number, nowMs: number, out: PacketBatch): void {
    const { nat, offload } = this.#parts;
    if (offload.read(entry)) {
      nat.queues.touch(entry, nowMs); // the kernel has translated its packets
      return;
    }
    const isRefused = isForeign(nat, entry) && nat.isClosed(entry) && !isAborted(nat, entry);
    if (isRefused && !nat.isCrowded && nat.history.ageMs(entry, nowMs) < REFUSED_MS) {
      nat.queues.touch(entry, nowMs);
      return;
    }
    offload.forget(entry); // the kernel must not forward the answer to the keepalive
    const queue = nat.queues.queueOf[entry];
    const canAsk = !nat.isDetached(entry) && knowsSequences(nat, entry);
    if (queue === UDP_UNANSWERED || (queue === CLOSING && isHalfClosed(nat, entry))) {
      if (canAsk) sendKeepalive(this.#parts, entry, out);
      nat.linger(entry, nowMs - nat.queues.idleMs(entry, nowMs));
      return;
    }
    const isIdleTcp = nat.protocol(entry) === PROTOCOL_TCP && mayStillLive(nat, entry);
    if (isIdleTcp && canAsk && sendKeepalive(this.#parts, entry, out)) {
      nat.queues.move(entry, KEEPALIVE, nowMs);
      return;
    }
    const mayBeOpen = isIdleTcp || queue === KEEPALIVE || nat.lingers(entry);
    if (mayBeOpen && nat.resetsWhenIdle(entry)) {
      sendResets(this.#parts, entry, out);
      if (nat.protocol(entry) === PROTOCOL_TCP) this.#parts.traffic.count(entry, RESET_BY_HOST);
    }
    this.end(entry, endOf(nat, entry), nowMs);
  }

  /** Ends a flow at once, and resets both ends of TCP with the next tick. `end`: index in `FLOW_ENDS`. */
  abort(entry: number, end: number, nowMs: number): void {
    const { nat, offload } = this.#parts;
    // A foreign entry's connection belongs to another host's backend, and must not be reset.
    const mayBeForeign = isForeign(nat, entry) || (this.unknown.isAfterRestart(nowMs) && this.isUnanswered(entry));
    // An aborted entry stays in the table, so those of a SYN flood would escape the limit on half-open entries.
    const mayBeFlood = nat.direction[entry] === INBOUND && nat.queues.queueOf[entry] === HALF_OPEN;
    offload.takeBack(entry);
    this.#parts.kernelSnat.takeBack(entry);
    if (nat.protocol(entry) !== PROTOCOL_TCP || mayBeForeign || mayBeFlood) {
      this.end(entry, end, nowMs);
      return;
    }
    if (knowsSequences(nat, entry)) sendResets(this.#parts, entry, this.#resets);
    else if (!nat.isDetached(entry)) sendKeepalive(this.#parts, entry, this.#resets);
    this.#parts.endedFlows.push(entry, end, nowMs);
    if (!nat.isClosed(entry)) this.#parts.traffic.count(entry, RESET_BY_HOST);
    abortTcp(nat, entry, nowMs);
    this.#keepalives.add(entry, nowMs);
    this.#changed(entry, false);
  }

  /** Ends a handshake that is redispatched, and sends nothing to the client. `end`: index in `FLOW_ENDS`. */
  giveUp(entry: number, end: number, nowMs: number): void {
    this.#parts.traffic.count(entry, REDISPATCHED);
    this.#parts.endedFlows.push(entry, end, nowMs);
    markForeign(this.#parts.nat, entry, true);
    abortTcp(this.#parts.nat, entry, nowMs);
    this.#changed(entry, false);
  }

  /**
   * Answers a packet of an aborted connection with a reset. Returns `CONTINUE` if the packet has no aborted entry, or
   * if it begins a new connection. In that case the entry is removed, and `packet.entry` becomes `NOT_FOUND`.
   */
  refuseAborted(packet: HostPacket, nowMs: number, out: Outbox): Verdict {
    const { nat } = this.#parts;
    const { entry } = packet;
    if (entry === NOT_FOUND || !isAborted(nat, entry)) return CONTINUE;
    if (startsTcpFlow(packet.inner)) {
      this.#remove(entry, nowMs);
      packet.entry = NOT_FOUND;
      return CONTINUE;
    }
    const { inner, isFromBackend, isHairpin, dipId } = packet;
    const wasReturned = isReturned(nat, entry);
    if (wasReturned && nat.history.ageMs(entry, nowMs) < UNDECIDED_MS) return DROP.redispatched;
    if (!wasReturned && !knowsSequences(nat, entry) && (inner.tcpFlags & (TCP_ACK | TCP_RST)) === TCP_ACK) {
      learnSequences(nat, packet);
      sendResets(this.#parts, entry, out);
    } else answerReset(packet, isFromBackend || isHairpin ? dipId : WIRE_LINK, out);
    return wasReturned ? DROP.redispatched : DROP.flow_aborted;
  }

  /**
   * As `refuseAborted`, for a segment that the kernel forwarded just before the abort. It may be its sender's last.
   * Returns true if the entry is aborted. The resets are sent with the next tick.
   */
  refuseLate(packet: HostPacket, nowMs: number): boolean {
    if (this.refuseAborted(packet, nowMs, this.#resets) === CONTINUE) return false;
    packet.counter = this.#parts.nat.counter[packet.entry]!; // an entry in use
    return true;
  }

  /** Resets both ends of an aborted entry again, with the sequence numbers of segments that passed just before. */
  refuseSummary(entry: number, summary: SegmentSummary): void {
    const { nat } = this.#parts;
    const last = summary.run > 0 ? REMOTE : BACKEND;
    const ofOther = summary.packets(1 - last) > 0 ? summary.next(1 - last) : summary.acknowledged(last);
    learnNumbers(nat, entry, last === BACKEND, summary.next(last), ofOther);
    sendResets(this.#parts, entry, this.#resets);
  }

  /** Removes a NAT entry and releases its port. `end`: index in `FLOW_ENDS`. */
  end(entry: number, end: number, nowMs: number): void {
    const { nat, offload } = this.#parts;
    offload.forget(entry);
    if (!isAborted(nat, entry)) this.#parts.endedFlows.push(entry, end, nowMs);
    this.#remove(entry, nowMs);
  }

  #remove(entry: number, nowMs: number): void {
    const { nat, ports, mappings, direct, kernelSnat, traffic } = this.#parts;
    traffic.flowEnds(entry);
    this.#changed(entry, true);
    kernelSnat.removed(entry);
    if (nat.sharesPort(entry)) mappings.release(nat.use[entry]!, nowMs);
    else if (nat.direction[entry] === OUTBOUND && nat.hasPort(entry))
      ports.release(nat.range[entry]!, nat.use[entry]!, nat.vipPort(entry), nowMs);
    direct.forget(entry);
    this.#keepalives.remove(entry);
    nat.remove(entry);
  }
}
