/**
 * Packets from a backend (Ananta §3.4.1, §3.4.2).
 *
 *     answer to a health check               -> to the host itself
 *     NAT entry                              -> VIP as source  -> to the wire, to the peer's host (FastPath), or back
 *                                                                 to the backend itself (hairpin)
 *     multicast, link-local and the like     -> dropped
 *     security groups -> internal address    -> untranslated   -> to the wire
 *                     -> `sendFirst` port    -> VIP as source  -> to the wire, once the MUXes know the flow
 *                     -> new flow: SNAT port -> VIP as source  -> to the wire. Without a free port it waits.
 *
 * The source address must be the backend's own (P2). An agentless backend only replies, and routers may send ICMP
 * errors in its place.
 */
import { DROP } from "../../lib/dataplane/drop-reasons.js";
import { FASTPATH_ADDRESS } from "../../lib/dataplane/fastpath-message.js";
import { HOST_LINK, type PacketBatch, WIRE_LINK } from "../../lib/dataplane/packet-batch.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { hasUnroutableDestination, isReservedIpv4 } from "../../lib/packet/address-scope.js";
import { FAULT, NO_FAULT } from "../../lib/packet/fault.js";
import { isEcho, isEchoReply, isIcmpError } from "../../lib/packet/icmp.js";
import { formatOf, IP_IN_IP, isToTunnel } from "../../lib/packet/tunnel.js";
import { ECN_MASK, isFragment, PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { hasPorts, isIcmp, isLaterFragment, parseIpHeader, parsePorts, startsTcpFlow } from "../../lib/packet/parse.js";
import { TCP_RST, TCP_SYN } from "../../lib/packet/tcp.js";
import type { FromWireStages } from "./from-wire.js";
import { isIpv6Number } from "./tables/addresses.js";
import { answerReset, answerUnreachable } from "./answers.js";
import { isAllowedIn, isAllowedOut, mayAnswerClient } from "./inbound-admission.js";
import { BEGUN, NO_COUNTER } from "./counters.js";
import { FROM_BACKEND, type HostPacket } from "./host-packet.js";
import type { HostParts } from "./host-parts.js";
import { HALF_OPEN, UDP_ACTIVE } from "./flows/nat-queues.js";
import { INBOUND, OUTBOUND } from "./flows/nat-state.js";
import type { Outbound } from "./snat/outbound.js";
import { usesEntry } from "./flows/reused-entries.js";
import { CONTINUE, DONE, type Verdict } from "./verdict.js";

export interface FromBackendStages extends Omit<FromWireStages, "orphaned" | "pinned"> {
  readonly outbound: Outbound;
}

export class FromBackend {
  readonly #parts: HostParts;
  readonly #stages: FromBackendStages;

  constructor(parts: HostParts, stages: FromBackendStages) {
    this.#parts = parts;
    this.#stages = stages;
  }

  /** Processes the packet in [offset, offset + length) of its batch. `packet.dipId` names the backend. */
  process(packet: HostPacket, offset: number, length: number, nowMs: number, out: PacketBatch): Verdict {
    const { tables, addresses } = this.#parts;
    const { fragments } = this.#stages;
    const { inner } = packet;
    packet.slot = tables.findDip(packet.dipId);
    if (packet.slot === NOT_FOUND) return DROP.unknown_link;
    const fault = parseIpHeader(packet.batch.view, offset, length, inner);
    if (fault !== NO_FAULT) return fault;
    packet.origin = FROM_BACKEND;
    packet.entry = NOT_FOUND;
    packet.ecn = inner.tos & ECN_MASK;
    const isPart = isFragment(inner.fragment);
    if (isPart) fragments.begin(packet);
    if (!addresses.resolve(packet)) return DROP.bad_ip_address;
    const verdict = this.#check(packet, nowMs, out);
    if (isPart && verdict === DONE) this.#trackFragment(packet, nowMs);
    addresses.unresolve(packet);
    if (isPart) fragments.end(packet, out);
    return verdict;
  }

  /** Records a first fragment that was sent, so that the later fragments get the same translation. */
  #trackFragment(packet: HostPacket, nowMs: number): void {
    const { tables } = this.#parts;
    const { inner, source, destination, slot, entry } = packet;
    if (isLaterFragment(inner.fragment)) return;
    const isUntranslated = tables.isInternal(destination, slot) && source === tables.address[slot];
    if (entry !== NOT_FOUND || (isUntranslated && !tables.carriers.has(slot)))
      this.#stages.fragments.track(packet, nowMs);
  }

  #check(packet: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    const { tables, nat, reserved } = this.#parts;
    const { inner, source, destination, dipId } = packet;
    const isCarried = tables.carriers.has(packet.slot);
    const isOwnAddress = source === tables.address[packet.slot] || (isCarried && isIcmp(inner));
    if (!isOwnAddress && !tables.endpoints.isFloatingVip(source, dipId)) return DROP.foreign_source; // (P2)
    if (this.#mayForgeTunnel(packet)) return DROP.forbidden_protocol;
    if (destination === FASTPATH_ADDRESS) return DROP.reserved_address;
    if (reserved.isHealthCheck(destination) && !reserved.isHairpin(destination)) return this.#toHost(packet, out);
    if (isLaterFragment(inner.fragment)) return this.#stages.fragments.later(packet, nowMs, out);
    const fault = parsePorts(packet.batch.view, inner);
    // Protocols without ports have flows, too: their ports are 0.
    if (fault !== NO_FAULT && fault !== FAULT.unsupported_protocol) return fault;
    if (isIcmp(inner) && !isEcho(inner)) return this.#icmp(packet, nowMs, out);
    const { sourcePort, destinationPort, protocol } = inner;
    if (!isCarried) this.#stages.unlogged.fromBackend(packet, nowMs);
    packet.entry = nat.findInside(source, destination, sourcePort, destinationPort, protocol, packet.slot);
    if (packet.entry === NOT_FOUND && (reserved.isHealthCheck(destination) || this.#parts.sources.isForCheck(packet)))
      return this.#toHost(packet, out);
    if (isCarried) this.#stages.inbound.findCarried(packet, nowMs);
    if (isCarried && (packet.entry === NOT_FOUND || startsTcpFlow(inner))) return DROP.no_flow;
    if (packet.entry !== NOT_FOUND) tables.assign(packet, nat.dipSlot(packet.entry));
    if (packet.entry !== NOT_FOUND && this.#stages.redispatch.withholdsSegment(packet, nowMs, out))
      return DROP.redispatched;
    const refused = this.#stages.life.refuseAborted(packet, nowMs, out);
    if (refused !== CONTINUE) return refused;
    if (this.#isDeniedAgain(packet)) return DROP.security_group;
    if (usesEntry(this.#parts, this.#stages.life, packet, nowMs)) return this.#byEntry(packet, nowMs, out);
    tables.assign(packet, tables.portDips.backendSlots[packet.slot]!); // a slot in use
    return this.#newFlow(packet, nowMs, out);
  }

  /**
   * True for a packet that other hosts could mistake for a tunnel packet of this one. Datagrams to the tunnel's port
   * are harmless if they leave with a VIP as their source, as answers to a client that happens to use this port do.
   */
  #mayForgeTunnel({ batch, inner, source, destination, slot }: HostPacket): boolean {
    if (!isToTunnel(batch.view, inner)) return false;
    if (formatOf(inner) === IP_IN_IP) return true;
    const { tables, nat } = this.#parts;
    if (!tables.isInternal(destination, slot)) return false;
    if (parsePorts(batch.view, inner) !== NO_FAULT) return true;
    const entry = nat.findInside(source, destination, inner.sourcePort, inner.destinationPort, inner.protocol, slot);
    return entry === NOT_FOUND || nat.vip(entry) === tables.address[slot];
  }

  /** True for a SYN with the ports of an earlier outbound connection, if the security groups deny it by now. */
  #isDeniedAgain({ inner, entry, destination, slot }: HostPacket): boolean {
    const { tables, nat } = this.#parts;
    if (entry === NOT_FOUND || !startsTcpFlow(inner)) return false;
    if (nat.direction[entry] !== OUTBOUND || nat.state(entry) === HALF_OPEN) return false;
    return !isAllowedOut(tables, tables.groupsOf(slot), PROTOCOL_TCP, destination, inner.destinationPort);
  }

  /** Translates the packet by its NAT entry, `packet.entry`. */
  #byEntry(packet: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    const { nat, direct, reserved, offload } = this.#parts;
    const { life, sender, fastpath, chance } = this.#stages;
    const { entry, inner } = packet;
    if (chance.withholdsOldAck(packet, nowMs)) return DROP.no_flow;
    const isWithheld = chance.withholdsReset(packet, nowMs);
    if (!chance.repeatsLostSynAck(packet)) life.track(packet, nowMs);
    if (isWithheld) return DROP.no_flow;
    if (direct.isDirect(entry, nowMs)) {
      const verdict = fastpath.send(packet, nowMs, out);
      if (verdict !== CONTINUE) return verdict;
    }
    const counter = nat.counter[entry]!; // an entry in use
    const vip = nat.vip(entry);
    const vipPort = nat.vipPort(entry);
    if (reserved.isHairpin(nat.remote(entry))) return sender.hairpinOut(packet, vip, vipPort, counter, out);
    if (this.#stages.claims.holds(entry)) return this.#hold(packet);
    offload.consider(entry, nowMs);
    const verdict = sender.toWire(packet, vip, vipPort, counter, out);
    const remotePort = nat.remotePort(entry);
    const remote = nat.remote(entry);
    if (verdict !== DONE || (remotePort === inner.destinationPort && remote === packet.destination)) return verdict;
    return sender.replaceDestination(packet, remote, remotePort, out); // see `NatFlow`
  }

  #hold(packet: HostPacket): Verdict {
    const { nat } = this.#parts;
    const { claims, sender } = this.#stages;
    const { entry } = packet;
    return claims.hold(entry, (out) =>
      sender.toWire(packet, nat.vip(entry), nat.vipPort(entry), nat.counter[entry]!, out),
    );
  }

  /** Begins a flow from the port of an endpoint. It is an inbound one, as if the remote had sent first. */
  #sendFirst(packet: HostPacket, endpoint: number, nowMs: number, out: PacketBatch): Verdict {
    const { tables, traffic } = this.#parts;
    const { inbound, claims } = this.#stages;
    const { slot, destination, inner } = packet;
    const vipPort = tables.endpoints.portFor(endpoint, inner.sourcePort);
    claims.giveUp(slot, destination, inner.destinationPort, tables.endpoints.vip(endpoint), vipPort, nowMs);
    const created = inbound.createForReply(packet, endpoint, nowMs);
    if (created !== CONTINUE) return created;
    if (packet.entry === NOT_FOUND) return DROP.nat_table_full;
    traffic.count(packet.entry, BEGUN);
    claims.begin(packet, nowMs, out);
    return this.#byEntry(packet, nowMs, out);
  }

  /** Handles a packet that has no NAT entry. */
  #newFlow(packet: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    const { tables, reserved } = this.#parts;
    const { inner, source, destination, slot } = packet;
    const { protocol } = inner;
    if (reserved.isHairpin(destination)) return DROP.no_flow;
    const isOwnAddress = source === tables.address[slot];
    const isInternal = tables.isInternal(destination, slot);
    if (hasUnroutableDestination(inner) && !(isInternal && isReservedIpv4(destination))) return DROP.reserved_address;
    const groups = tables.groupsOf(slot);
    const sending = this.#stages.inbound.endpointOfFirst(packet);
    if (sending !== NOT_FOUND && isAllowedOut(tables, groups, PROTOCOL_UDP, destination, inner.destinationPort))
      return this.#sendFirst(packet, sending, nowMs, out);
    const endpoint = this.#stages.inbound.endpointOfReply(packet, nowMs);
    if (endpoint !== NOT_FOUND) return this.#replyOfEndpoint(packet, endpoint, nowMs, out);
    // a backend answers from its floating VIP, but opens no flows from it
    if (!isOwnAddress) return DROP.foreign_source;
    const isReply = isIcmp(inner) && isEchoReply(inner); // the echo request has passed the security groups
    if (isReply) return isInternal ? this.#stages.sender.plain(packet, WIRE_LINK, out) : DROP.icmp_unmatched;
    const hasGroups = groups.length > 0;
    if (!isAllowedOut(tables, groups, protocol, destination, hasPorts(protocol) ? inner.destinationPort : 0)) {
      const isAnswer = isInternal && this.#mayAnswerClient(packet, groups, nowMs);
      return isAnswer ? this.#untranslated(packet, INBOUND, nowMs, out) : DROP.security_group;
    }
    if (isInternal && (!hasGroups || isIcmp(inner))) return this.#stages.sender.plain(packet, WIRE_LINK, out);
    if (isInternal || this.#isToOwnVip(packet)) return this.#untranslated(packet, OUTBOUND, nowMs, out);
    if (!hasPorts(protocol) && !isIcmp(inner)) return FAULT.unsupported_protocol; // only ports tell backends apart
    if (protocol === PROTOCOL_TCP && !startsTcpFlow(inner)) return this.#unknownSegment(packet, nowMs, out);
    return this.#stages.outbound.start(packet, nowMs, out);
  }

  /**
   * Handles a segment of an unknown connection. The backend gets a reset, with two exceptions. If several endpoints
   * lead to its port, and a restart or a copy of the SYN (L5 in `dip-choice.ts`) has removed the entry, the client's
   * next segment restores it. And no reset is sent while the SNAT sessions of the previous process have no entries.
   */
  #unknownSegment(packet: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    const { inner, dipId } = packet;
    const isOfEndpoint = this.#parts.tables.endpoints.leadsTo(dipId, PROTOCOL_TCP, inner.sourcePort);
    const { unknown } = this.#stages.life;
    const mayBeDisplaced = (inner.tcpFlags & TCP_SYN) !== 0 && unknown.hasDisplaced(nowMs); // a repeated SYN-ACK
    const mayBeOpen = mayBeDisplaced || unknown.hasInbound(PROTOCOL_TCP, nowMs) || unknown.hasQuietConnections(nowMs);
    if (isOfEndpoint ? !mayBeOpen : !this.#parts.kernelSnat.hasFormer) answerUnreachable(packet, dipId, out);
    return DROP.no_flow;
  }

  /**
   * True if the backend connects to a VIP that is also its only SNAT address for this flow. Many routers drop a packet
   * whose source equals its destination, so it leaves with the DIP as its source. The VIP is inside the site, and its
   * host replies to the DIP directly.
   */
  #isToOwnVip({ inner, source, destination, slot, dipId }: HostPacket): boolean {
    const { tables } = this.#parts;
    if (tables.locator(slot) !== source || !tables.leavesBy(dipId, destination) || !hasPorts(inner.protocol))
      return false;
    const isIpv6 = isIpv6Number(source);
    return tables
      .outboundVipsTo(dipId, destination)
      .every(({ vip }) => vip === destination || isIpv6Number(vip) !== isIpv6);
  }

  /** True if the segment may belong to an inbound connection from before a restart that the security groups allow. */
  #mayAnswerClient({ inner, destination, slot }: HostPacket, groups: readonly string[], nowMs: number): boolean {
    if (!mayAnswerClient(inner) || !this.#stages.life.unknown.hasQuietConnections(nowMs)) return false;
    const request = { slot, source: destination, isHairpin: false, inner };
    return isAllowedIn(this.#parts.tables, groups, request, inner.sourcePort, []);
  }

  /** Sends the packet untranslated, and creates a NAT entry so that replies pass the security groups. */
  #untranslated(packet: HostPacket, direction: number, nowMs: number, out: PacketBatch): Verdict {
    const { nat } = this.#parts;
    const { life, sender } = this.#stages;
    const { inner, source, destination, slot, flow } = packet;
    const { sourcePort, destinationPort, protocol } = inner;
    // A reset may answer an unsolicited segment, whose sender must not get an entry by it.
    if (protocol === PROTOCOL_TCP && (inner.tcpFlags & TCP_RST) !== 0) return sender.plain(packet, WIRE_LINK, out);
    if (nat.findOutside(destination, source, destinationPort, sourcePort, protocol, slot) === NOT_FOUND) {
      flow.slot = slot;
      flow.protocol = protocol;
      flow.setInside(source, sourcePort);
      flow.setRemote(destination, destinationPort);
      flow.setVip(source, sourcePort);
      packet.entry = nat.create(flow, direction, protocol === PROTOCOL_TCP ? HALF_OPEN : UDP_ACTIVE, nowMs);
      if (packet.entry === NOT_FOUND) return DROP.nat_table_full;
      nat.counter[packet.entry] = NO_COUNTER;
      life.track(packet, nowMs);
    }
    return sender.plain(packet, WIRE_LINK, out);
  }

  /** Translates a reply in a flow that this host does not know. */
  #replyOfEndpoint(packet: HostPacket, endpoint: number, nowMs: number, out: PacketBatch): Verdict {
    const { life, inbound, sender } = this.#stages;
    const { inner, dipId, flow } = packet;
    const created = inbound.createForReply(packet, endpoint, nowMs);
    if (created !== CONTINUE) {
      // Another entry has the flow's ports. Without a reset the backend would repeat its SYN-ACK until that is gone.
      if (inner.protocol === PROTOCOL_TCP && (inner.tcpFlags & TCP_SYN) !== 0) answerReset(packet, dipId, out);
      return created;
    }
    if (packet.entry === NOT_FOUND) inbound.countWithoutEntry(packet);
    else life.track(packet, nowMs);
    return sender.toWire(packet, flow.vip, flow.vipPort, packet.counter, out);
  }

  /**
   * Handles ICMP other than echo. Errors are translated like the flow that they quote. Between backends inside the
   * site, all of it passes.
   */
  #icmp(packet: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    const { sender, icmp } = this.#stages;
    if (isIcmpError(packet.inner)) {
      const verdict = icmp.fromBackend(packet, nowMs, out);
      if (verdict !== DROP.icmp_unmatched) return verdict;
    }
    const { tables, reserved } = this.#parts;
    if (reserved.isHealthCheck(packet.destination) || tables.carriers.has(packet.slot))
      return this.#toHost(packet, out);
    const isInternal = tables.isInternal(packet.destination, packet.slot);
    return isInternal ? sender.plain(packet, WIRE_LINK, out) : DROP.icmp_unmatched;
  }

  /** Passes the answer to a health check to the host itself. */
  #toHost(packet: HostPacket, out: PacketBatch): Verdict {
    if (this.#stages.sender.copy(packet, HOST_LINK, out) < 0) return DROP.output_full;
    out.tags[out.count - 1] = packet.dipId;
    return DONE;
  }
}
