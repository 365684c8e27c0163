/**
 * New flows of backends to the outside (Ananta §3.4.2, §3.5.1). Each gets a port of one of the DIP's VIPs that is free
 * for its destination. Without a free port, its first packet waits.
 *
 * The remote address selects a group of VIPs by their destinations (`outbound-vips.ts`), and then one of the group. All
 * flows of a backend to one remote address therefore use the same VIP, as long as it has free ports (RFC 4787 REQ-2).
 * With `paired` selection or endpoint-independent mapping, the backend has one VIP for all remotes of the group.
 *
 * The identifier of a ping takes the place of a port (RFC 5508 §3). It comes from the UDP ranges of the DIP, so that
 * MUXes need no table of their own for the reply.
 */
import type { DipId } from "../../../lib/core/brands.js";
import { DROP } from "../../../lib/dataplane/drop-reasons.js";
import { portOfCookie } from "../../../lib/dataplane/kernel-ports.js";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { parseIpHeader, parsePorts } from "../../../lib/packet/parse.js";
import { answerUnreachable } from "../answers.js";
import type { FlowLife } from "../flows/flow-life.js";
import type { HostPacket } from "../host-packet.js";
import { BEGUN, OF_SNAT } from "../counters.js";
import type { HostParts } from "../host-parts.js";
import { HALF_OPEN, UDP_ACTIVE } from "../flows/nat-queues.js";
import { OUTBOUND } from "../flows/nat-state.js";
import type { OutboundVip } from "../tables/outbound-vips.js";
import { CONTINUE, HELD, type Verdict } from "../verdict.js";
import type { PacketSender } from "../packet-sender.js";
import { homeOf } from "./port-demand.js";
import { PortReuse } from "./port-reuse.js";
import { NO_PORT } from "./port-search.js";
import { firstIndexFor, mayLeaveBy } from "./vip-choice.js";

export class Outbound {
  readonly #parts: HostParts;
  readonly #sender: PacketSender;
  readonly #life: FlowLife;
  readonly #reuse: PortReuse;

  constructor(parts: HostParts, sender: PacketSender, life: FlowLife) {
    this.#parts = parts;
    this.#sender = sender;
    this.#life = life;
    this.#reuse = new PortReuse(parts, life);
  }

  /** Detaches `packet.entry` if the kernel has sent the backend's packet from another port (`kernel-snat.ts`, B2). */
  agreeWithKernel(packet: HostPacket, cookie: number): void {
    const { nat, offload, kernelSnat } = this.#parts;
    const { entry } = packet;
    if (entry === NOT_FOUND) return;
    if (nat.vip(entry) === kernelSnat.vipOf(cookie) && nat.vipPort(entry) === portOfCookie(cookie)) return;
    offload.forget(entry);
    nat.detach(entry);
    packet.entry = NOT_FOUND;
  }

  /** Sends the first packet of a flow with a SNAT port, or lets it wait for one. */
  start(packet: HostPacket, nowMs: number, out: PacketBatch): Verdict {
    const { tables, addresses, held } = this.#parts;
    const { inner, destination, dipId, flow } = packet;
    const vips = tables.outboundVipsTo(dipId, destination);
    if (vips.length === 0) return DROP.no_outbound_vip;
    if (!packet.isRetried && held.size > 0 && held.isHeld(packet))
      return held.holdBehind(packet, vips[0]!.holdSeconds, nowMs) ? HELD : DROP.already_held; // not empty, also below
    setEnds(packet);
    const { isPaired, mapsEndpointIndependently } = vips[0]!;
    const isMapped = mapsEndpointIndependently && inner.protocol === PROTOCOL_UDP;
    const hasOneVip = isPaired || isMapped;
    const first = hasOneVip ? this.#homeVip(packet, vips) : firstIndexFor(addresses, destination);
    for (let i = 0; i < vips.length; i++) {
      const leavesBy = vips[(first + i) % vips.length]!; // below length
      if (!mayLeaveBy(leavesBy, flow)) continue;
      const verdict = this.#leave(packet, leavesBy, nowMs, out);
      if (verdict !== HELD) return verdict;
      if (hasOneVip) break;
    }
    return packet.isRetried ? HELD : this.#hold(packet, vips[0]!, nowMs, out);
  }

  /** Creates `packet.entry` for the first packet of a kernel SNAT session, unless the DIP has lost the port. */
  createForSession(packet: HostPacket, cookie: number, nowMs: number): void {
    const { tables, kernelSnat } = this.#parts;
    const { flow, dipId } = packet;
    setEnds(packet);
    flow.vip = kernelSnat.vipOf(cookie);
    for (const leavesBy of tables.outboundVips(dipId)) {
      if (leavesBy.vip !== flow.vip) continue;
      flow.vipPort = this.#reuse.takeOver(packet, portOfCookie(cookie), nowMs);
      if (this.#createWithPort(packet, nowMs) === CONTINUE) this.#applyRule(packet, leavesBy);
      return;
    }
  }

  /** Sends a first packet with a port of this VIP. `HELD`: no port is free. */
  #leave(packet: HostPacket, leavesBy: OutboundVip, nowMs: number, out: PacketBatch): Verdict {
    const { flow } = packet;
    flow.vip = leavesBy.vip;
    const isMapped = leavesBy.mapsEndpointIndependently && flow.protocol === PROTOCOL_UDP;
    if (!isMapped) flow.vipPort = this.#reuse.allocate(packet, nowMs);
    const created = isMapped ? this.#createMapped(packet, nowMs) : this.#createWithPort(packet, nowMs);
    if (created !== CONTINUE) return created;
    this.#applyRule(packet, leavesBy);
    this.#life.track(packet, nowMs);
    return this.#sender.toWire(packet, flow.vip, flow.vipPort, packet.counter, out);
  }

  /**
   * Index of the VIP that the backend uses for all remotes: the one at which its port is mapped, otherwise the one with
   * most of the DIP's ports.
   */
  #homeVip({ slot, dipId, inner }: HostPacket, vips: readonly OutboundVip[]): number {
    const { mappings, ports } = this.#parts;
    for (let index = 0; index < vips.length; index++)
      if (mappings.has(slot, inner.sourcePort, vips[index]!.vip)) return index; // index < length
    return homeOf(ports, dipId, vips);
  }

  /** Creates `packet.entry` with the port that its flow has just got. `HELD`: none was free. */
  #createWithPort(packet: HostPacket, nowMs: number): Verdict {
    const { nat, ports } = this.#parts;
    const { flow } = packet;
    if (flow.vipPort === NO_PORT) return HELD;
    const { allocatedRange, allocatedUse } = ports;
    packet.entry = nat.create(flow, OUTBOUND, flow.protocol === PROTOCOL_TCP ? HALF_OPEN : UDP_ACTIVE, nowMs);
    if (packet.entry === NOT_FOUND) {
      ports.release(allocatedRange, allocatedUse, flow.vipPort, nowMs);
      return DROP.nat_table_full;
    }
    nat.takePort(packet.entry, allocatedRange, allocatedUse);
    return CONTINUE;
  }

  /** Gives a new entry the counter and the idle time of its VIP. */
  #applyRule(packet: HostPacket, leavesBy: OutboundVip): void {
    const { nat, counters, traffic } = this.#parts;
    const { entry, dipId } = packet;
    const isTcp = packet.flow.protocol === PROTOCOL_TCP;
    nat.counter[entry] = packet.counter = counters.counterOf(leavesBy.vipId, dipId, OF_SNAT);
    if (!isTcp) traffic.count(entry, BEGUN);
    nat.setIdle(entry, isTcp ? leavesBy.tcpIdleMs : leavesBy.udpIdleMs, leavesBy.resetsWhenIdle);
  }

  /** Creates `packet.entry` with the VIP port to which this port of the backend is mapped. */
  #createMapped(packet: HostPacket, nowMs: number): Verdict {
    const { nat, mappings } = this.#parts;
    const { slot, dipId, flow } = packet;
    const mapping = mappings.take(dipId, slot, flow.dipPort, flow.vip, nowMs);
    if (mapping === NOT_FOUND) return HELD;
    flow.vipPort = mappings.port(mapping);
    // A flow from another backend port, begun before the option was set, may use this VIP port towards the remote.
    const other = nat.findByRemoteAddress(flow.remote, flow.vip, flow.vipPort, slot);
    const isTaken = other !== NOT_FOUND && (nat.dipPort(other) !== flow.dipPort || nat.dip(other) !== flow.dip);
    packet.entry = isTaken ? NOT_FOUND : nat.create(flow, OUTBOUND, UDP_ACTIVE, nowMs);
    if (packet.entry === NOT_FOUND) {
      mappings.release(mapping, nowMs);
      return isTaken ? DROP.flow_conflict : DROP.nat_table_full;
    }
    nat.takeMapping(packet.entry, mappings.range(mapping), mapping);
    return CONTINUE;
  }

  /** Lets a packet wait for a free port, unless its VIP forbids it or there is no room. */
  #hold(packet: HostPacket, vip: OutboundVip, nowMs: number, out: PacketBatch): Verdict {
    const { held, counters, withoutPorts } = this.#parts;
    const { inner, dipId } = packet;
    const { holdSeconds, answersExhaustion } = vip;
    counters.snatWaited++;
    if (holdSeconds === 0) {
      withoutPorts.failed(dipId as DipId, nowMs);
      if (answersExhaustion) answerUnreachable(packet, dipId, out);
      return DROP.snat_hold_expired;
    }
    if (!held.hold(packet, holdSeconds, nowMs)) {
      // Drop a SYN silently unless the DIP's connections are failing: ports usually arrive before it is repeated.
      if (inner.protocol === PROTOCOL_TCP && !withoutPorts.isFailing(dipId as DipId, nowMs)) return DROP.snat_hold_full;
      withoutPorts.failed(dipId as DipId, nowMs);
      if (answersExhaustion) answerUnreachable(packet, dipId, out);
      return DROP.snat_hold_full;
    }
    return HELD;
  }

  /** Ends the wait of a held packet. Its backend gets an error, unless the VIP forbids it. Overwrites `packet`. */
  expire(packet: HostPacket, record: number, nowMs: number, out: PacketBatch): void {
    const { tables, held, counters, withoutPorts, droppedFlows, endedFlows } = this.#parts;
    const { store } = held;
    // The packet was parsed before it was held, so parsing cannot fail.
    packet.batch = store;
    parseIpHeader(store.view, held.offset(record), held.lengths[record]!, packet.inner);
    parsePorts(store.view, packet.inner);
    const dipId = tables.dipId(held.dipSlot[record]!);
    withoutPorts.failed(dipId, nowMs);
    const [leavesBy] = tables.outboundVipsTo(dipId, held.remote(record));
    if (leavesBy?.answersExhaustion !== false) answerUnreachable(packet, dipId, out);
    counters.drops[DROP.snat_hold_expired]!++;
    droppedFlows.track(packet.inner, DROP.snat_hold_expired, true, dipId, nowMs + endedFlows.wallAheadMs);
    held.remove(record);
  }
}

/** Fills `packet.flow`, except for its VIP. */
function setEnds({ flow, slot, inner, source, destination }: HostPacket): void {
  flow.slot = slot;
  flow.protocol = inner.protocol;
  flow.setInside(source, inner.sourcePort);
  flow.setRemote(destination, inner.destinationPort);
}
