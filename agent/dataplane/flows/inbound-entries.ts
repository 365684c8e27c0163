/** Creates the NAT entries of inbound flows, and keeps apart those that would look the same to their backend. */
import { DROP } from "../../../lib/dataplane/drop-reasons.js";
import { otherPortOf } from "../../../lib/dataplane/kernel-ports.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { FAULT } from "../../../lib/packet/fault.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { hasPorts, isIcmp, startsTcpFlow } from "../../../lib/packet/parse.js";
import { TCP_RST } from "../../../lib/packet/tcp.js";
import { TUNNEL_PORT } from "../../../lib/packet/tunnel.js";
import { BEGUN, NO_COUNTER, OF_CLIENTS, OF_OTHER_REGIONS } from "../counters.js";
import type { DipChoice } from "../dip-choice.js";
import { FROM_FABRIC, FROM_MUX, type HostPacket } from "../host-packet.js";
import type { HostParts } from "../host-parts.js";
import { WELL_KNOWN_PORT_MAX } from "../inbound-admission.js";
import { REMOTE } from "../records/flow-history.js";
import { isIpv6Number } from "../tables/addresses.js";
import { CONTINUE, type Verdict } from "../verdict.js";
import { HALF_OPEN, HOLD_OWN, UDP_ACTIVE, UDP_UNANSWERED } from "./nat-queues.js";
import { INBOUND, OUTBOUND } from "./nat-state.js";
import { isServed } from "./tcp-track.js";
import type { UnknownFlows } from "./unknown-flows.js";

/** Number of substitute ports to try if another flow already has the client's port at the backend. */
const OTHER_PORTS_MAX = 64;

/**
 * The methods that create an entry set `packet.flow`, `packet.counter` and `packet.entry`. The last is `NOT_FOUND` if
 * there is no room. They return `CONTINUE`, or `flow_conflict` if the backend could not tell the flow from another one.
 */
export class InboundEntries {
  readonly #parts: HostParts;
  readonly #unknown: UnknownFlows;
  readonly #choice: DipChoice;
  /** Maximum number of half-open inbound flows: half of the base table. Further ones get no entry. */
  readonly #halfOpenMax: number;
  /** Maximum number of unanswered UDP flows: a quarter of the base table. Both floods together leave a quarter. */
  readonly #unansweredMax: number;

  constructor(parts: HostParts, unknown: UnknownFlows, choice: DipChoice) {
    this.#parts = parts;
    this.#unknown = unknown;
    this.#choice = choice;
    this.#halfOpenMax = parts.nat.baseFlows >>> 1;
    this.#unansweredMax = parts.nat.baseFlows >>> 2;
  }

  /**
   * Creates the entry of a client's packet to an endpoint. The backend sees `portInside` as the client's port, or
   * another one if a live flow has it.
   */
  createForRequest(packet: HostPacket, endpoint: number, portInside: number, nowMs: number): Verdict {
    const { tables, nat, counters, reserved, addresses } = this.#parts;
    const { endpoints } = tables;
    const { inner, source, destination: vip, slot, dipId, flow, isHairpin } = packet;
    const { sourcePort, destinationPort, protocol } = inner;
    const own = tables.address[slot]!; // a slot in use
    const kind = !isHairpin && tables.isOtherRegion(source, slot, protocol) ? OF_OTHER_REGIONS : OF_CLIENTS;
    packet.counter = counters.counterOf(endpoints.vipId(endpoint), dipId, kind);
    flow.setInside(endpoints.isFloating(endpoint) ? vip : own, endpoints.dipPortFor(endpoint, destinationPort));
    flow.setRemote(isHairpin ? reserved.hairpinFor(own) : source, sourcePort);
    flow.remotePortInside = isHairpin && hasPorts(protocol) ? reserved.portInside(flow.remote, portInside) : portInside;
    flow.setVip(vip, destinationPort);
    const carried = tables.carriers.has(slot) ? this.#takeSource(packet, nowMs) : CONTINUE;
    if (carried !== CONTINUE) return carried;
    if (!this.#create(packet, UDP_UNANSWERED, nowMs)) return DROP.flow_conflict;
    if (packet.entry === NOT_FOUND) return tables.carriers.has(slot) ? DROP.nat_table_full : CONTINUE;
    if (packet.origin === FROM_MUX) nat.history.cameBy(packet.entry, addresses.findSource(packet.outer));
    endpoints.applyIdle(endpoint, nat, packet.entry);
    return CONTINUE;
  }

  /** Gives a carried `packet.flow` the source that its backend sees. Carried flows always need an entry. */
  #takeSource({ flow, inner, slot, deliveredTo, loggedSource }: HostPacket, nowMs: number): Verdict {
    const { sources } = this.#parts;
    const { protocol, tcpFlags } = inner;
    if (!hasPorts(protocol)) return FAULT.unsupported_protocol;
    if (protocol === PROTOCOL_TCP && (tcpFlags & TCP_RST) !== 0) return DROP.no_flow;
    // Other hosts trust tunnel packets by this server's address.
    if (protocol === PROTOCOL_UDP && flow.dipPort === TUNNEL_PORT) return DROP.forbidden_protocol;
    flow.slot = slot;
    flow.protocol = protocol;
    if (deliveredTo !== 0) return sources.follow(flow, loggedSource, nowMs) ? CONTINUE : DROP.no_source_port;
    if (sources.followUnlogged(flow, nowMs)) return CONTINUE;
    // With a new source, the backend would not recognize the connection, or would mistake it for another one.
    if (protocol === PROTOCOL_TCP && !startsTcpFlow(inner)) return DROP.no_flow;
    return sources.choose(flow, nowMs) ? CONTINUE : DROP.no_source_port;
  }

  /** Corrects `packet.entry` for a carried backend's packet, whose source the kernel may have assigned unlogged. */
  findCarried(packet: HostPacket, nowMs: number): void {
    const { tables, nat, counters, addresses, sources } = this.#parts;
    const { endpoints } = tables;
    const { inner, flow } = packet;
    packet.entry = sources.unlessOutdated(packet.entry, nowMs);
    const client = packet.entry === NOT_FOUND && inner.protocol === PROTOCOL_UDP && sources.unloggedClientOf(packet);
    if (!client) return;
    const { dipId, remotePort, vipPort } = client;
    const vip = addresses.findWords(client.vip[0], client.vip[1], client.vip[2], client.vip[3]);
    const endpoint = endpoints.find(vip, PROTOCOL_UDP, vipPort, dipId);
    if (endpoint === NOT_FOUND || endpoints.isEnded(endpoint) || endpoints.gate(endpoint) !== "open") return;
    tables.assign(packet, tables.findDip(dipId));
    const remote = addresses.takeWords(client.remote[0], client.remote[1], client.remote[2], client.remote[3]);
    const other = nat.findOutside(remote, vip, remotePort, vipPort, PROTOCOL_UDP, packet.slot);
    packet.counter = counters.counterOf(endpoints.vipId(endpoint), dipId, OF_CLIENTS);
    flow.setInside(packet.source, inner.sourcePort);
    flow.setRemote(remote, remotePort);
    flow.setSource(packet.destination, inner.destinationPort);
    flow.setVip(vip, vipPort);
    if (sources.unlessOutdated(other, nowMs) === NOT_FOUND) this.#create(packet, UDP_UNANSWERED, nowMs);
    if (packet.entry !== NOT_FOUND) endpoints.applyIdle(endpoint, nat, packet.entry);
    addresses.release(remote);
  }

  /** Creates the entry of an untranslated packet from a backend inside the site. */
  createForPlain(packet: HostPacket, nowMs: number): Verdict {
    const { inner, source, destination, flow } = packet;
    packet.counter = NO_COUNTER;
    flow.setInside(destination, inner.destinationPort);
    flow.setRemote(source, inner.sourcePort);
    flow.setVip(destination, inner.destinationPort);
    return this.#create(packet, UDP_UNANSWERED, nowMs) ? CONTINUE : DROP.flow_conflict;
  }

  /**
   * A backend's packet without an entry may belong to a flow that came in through a VIP, and that this host does not
   * know. Returns its endpoint if exactly one leads to its source port, else `NOT_FOUND`.
   */
  endpointOfReply(packet: HostPacket, nowMs: number): number {
    const { tables } = this.#parts;
    const { endpoints } = tables;
    const { inner, source, destination, slot, dipId } = packet;
    const isOwnAddress = source === tables.address[slot];
    const mayBeDirect = isOwnAddress && tables.isInternal(destination, slot);
    if (!this.#mayBeReply(packet, isOwnAddress, mayBeDirect, nowMs)) return NOT_FOUND;
    const endpoint = isOwnAddress
      ? endpoints.findOnlyByDipPort(dipId, inner.protocol, inner.sourcePort)
      : this.#floatingEndpoint(packet);
    if (endpoint === NOT_FOUND) return NOT_FOUND;
    const vip = endpoints.vip(endpoint);
    if (isIpv6Number(vip) !== isIpv6Number(source)) return NOT_FOUND;
    return mayBeDirect && !tables.isInternal(vip, slot) ? NOT_FOUND : endpoint; // direct, unless the VIP is internal
  }

  /** Endpoint of a packet from a floating VIP, at any DIP of its backend. */
  #floatingEndpoint({ inner, source, slot }: HostPacket): number {
    const { tables } = this.#parts;
    for (const sharer of tables.locators.sharers(slot)) {
      if (tables.portDips.backendSlots[sharer] !== slot) continue;
      const endpoint = tables.endpoints.find(source, inner.protocol, inner.sourcePort, tables.dipId(sharer));
      if (endpoint !== NOT_FOUND) return endpoint;
    }
    return NOT_FOUND;
  }

  /** Returns the endpoint with `sendFirst` by which a backend's packet without an entry leaves, or `NOT_FOUND`. */
  endpointOfFirst({ inner, source, destination, slot, dipId }: HostPacket): number {
    const { tables } = this.#parts;
    const { endpoints } = tables;
    const endpoint = inner.protocol === PROTOCOL_UDP ? endpoints.findSendingFirst(dipId, inner.sourcePort) : NOT_FOUND;
    if (endpoint === NOT_FOUND) return NOT_FOUND;
    const vip = endpoints.vip(endpoint);
    if (source !== tables.address[slot] && source !== vip) return NOT_FOUND; // another floating VIP
    // Routers drop packets with equal addresses, and backends inside accept only a VIP inside as source.
    const isDirect = tables.isInternal(destination, slot) && !tables.isInternal(vip, slot);
    return destination === vip || isDirect || isIpv6Number(vip) !== isIpv6Number(source) ? NOT_FOUND : endpoint;
  }

  /** Creates the entry of a backend's packet. `endpoint` comes from `endpointOfReply` or `endpointOfFirst`. */
  createForReply(packet: HostPacket, endpoint: number, nowMs: number): Verdict {
    const { tables, nat, counters } = this.#parts;
    const { endpoints } = tables;
    tables.assign(packet, tables.findDip(endpoints.dipId(endpoint)));
    const { inner, source, destination, dipId, flow } = packet;
    const vip = endpoints.vip(endpoint);
    const vipPort = endpoints.portFor(endpoint, inner.sourcePort);
    // The outside tuple may still belong to a flow to a former port of the DIP (N2), or to another DIP.
    if (!this.#choice.claims(packet, vip, vipPort, nowMs)) return DROP.flow_conflict;
    packet.counter = counters.counterOf(endpoints.vipId(endpoint), dipId, OF_CLIENTS);
    flow.setInside(source, inner.sourcePort);
    flow.setRemote(destination, inner.destinationPort);
    flow.setVip(vip, vipPort);
    if (!this.#create(packet, UDP_ACTIVE, nowMs)) return DROP.flow_conflict;
    if (packet.entry !== NOT_FOUND) endpoints.applyIdle(endpoint, nat, packet.entry);
    return CONTINUE;
  }

  /** Counts a packet that is served although it has got no entry. */
  countWithoutEntry({ inner, counter, isFromBackend }: HostPacket): void {
    const { counters } = this.#parts;
    if ((inner.tcpFlags & TCP_RST) !== 0) return;
    counters.untracked++;
    const begins = !isFromBackend && (inner.protocol !== PROTOCOL_TCP || startsTcpFlow(inner));
    if (begins && counter !== NO_COUNTER) counters.countEvents(counter, BEGUN, 1);
  }

  /**
   * Puts the packet's entry back into the inside index if it is detached, so that answers of the backend find it. A SYN
   * replaces a closed flow with the same inside tuple. Sets `packet.counter`.
   */
  attach(packet: HostPacket): Verdict {
    const { nat } = this.#parts;
    packet.counter = nat.counter[packet.entry]!; // an entry in use
    if (!nat.isDetached(packet.entry)) return CONTINUE;
    const holder = nat.holderOfInside(packet.entry);
    if (holder !== NOT_FOUND) {
      const isReplaced = (nat.isClosed(holder) && startsTcpFlow(packet.inner)) || this.#isDisplaced(holder, packet);
      if (!isReplaced) return DROP.flow_conflict;
      this.#detach(holder);
    }
    nat.attach(packet.entry);
    return CONTINUE;
  }

  /**
   * TCP segments without SYN are replies. A datagram may also be a request. It counts as a reply only while unknown
   * flows may exist, and only if it comes from a floating VIP or does not go to a well-known port.
   */
  #mayBeReply({ inner }: HostPacket, isOwnAddress: boolean, mayBeDirect: boolean, nowMs: number): boolean {
    const { protocol } = inner;
    const hasUnknownFlows = this.#unknown.hasInbound(protocol, nowMs);
    if (protocol === PROTOCOL_TCP)
      return !startsTcpFlow(inner) && (!mayBeDirect || hasUnknownFlows || this.#unknown.hasQuietConnections(nowMs));
    if (!hasUnknownFlows || isIcmp(inner)) return false;
    return !isOwnAddress || !hasPorts(protocol) || inner.destinationPort > WELL_KNOWN_PORT_MAX;
  }

  /**
   * Creates the flow's NAT entry in `packet.entry`, which is `NOT_FOUND` for a reset or without room. Returns false if
   * another flow keeps the same tuple at the backend. `udpQueue`: the queue in which a non-TCP entry starts.
   */
  #create(packet: HostPacket, udpQueue: number, nowMs: number): boolean {
    const { nat, traffic } = this.#parts;
    const { flow } = packet;
    const { protocol, tcpFlags } = packet.inner;
    const isTcp = protocol === PROTOCOL_TCP;
    flow.slot = packet.slot;
    flow.protocol = protocol;
    packet.entry = NOT_FOUND;
    if (!this.#freeInsideTuple(packet)) return false;
    if (isTcp && (tcpFlags & TCP_RST) !== 0) return true;
    const queue = isTcp ? HALF_OPEN : udpQueue;
    const most = isTcp ? this.#halfOpenMax : queue === UDP_UNANSWERED ? this.#unansweredMax : Infinity;
    const hasRoom = nat.queues.sizes[queue]! < most && nat.hasInboundRoom;
    packet.entry = hasRoom ? nat.create(flow, INBOUND, queue, nowMs) : NOT_FOUND;
    if (packet.entry === NOT_FOUND) {
      this.#unknown.refused(protocol, nowMs);
      return true;
    }
    nat.counter[packet.entry] = packet.counter;
    this.#parts.sources.created(packet.entry);
    if (!isTcp && !packet.isFromBackend) traffic.count(packet.entry, BEGUN);
    return true;
  }

  /** Detaches the entry with the inside tuple of `packet.flow`, or changes that tuple. False: neither is possible. */
  #freeInsideTuple(packet: HostPacket): boolean {
    const { nat } = this.#parts;
    const { dip, remoteInside, dipPort, remotePortInside, protocol, slot } = packet.flow;
    const other = nat.findInside(dip, remoteInside, dipPort, remotePortInside, protocol, slot);
    if (other === NOT_FOUND) return true;
    // The backend's TIME-WAIT may refuse a SYN to another VIP, and a busy port is in TIME-WAIT for each copy of it.
    const isChoice = packet.origin === FROM_MUX && packet.deliveredTo === 0 && !this.#parts.tables.carriers.has(slot);
    const meetsTimeWait = isChoice && startsTcpFlow(packet.inner) && nat.state(other) === HOLD_OWN;
    if (meetsTimeWait && this.#chooseOtherPort(packet)) return true;
    if (!nat.isClosed(other) && !this.#isUnansweredDatagram(other) && !this.#isDisplaced(other, packet))
      return packet.origin !== FROM_FABRIC && !packet.isFromBackend && this.#chooseOtherPort(packet);
    this.#detach(other);
    return true;
  }

  /**
   * True for the entry of a datagram that the backend sent by SNAT and that got no answer. The datagram may have been a
   * late answer to an unknown flow.
   */
  #isUnansweredDatagram(entry: number): boolean {
    const { nat } = this.#parts;
    return (
      nat.protocol(entry) !== PROTOCOL_TCP &&
      nat.direction[entry] === OUTBOUND &&
      nat.history.packets(entry, REMOTE) === 0
    );
  }

  /** True if the kernel has given the ports of an entry to the packet's flow. An established connection keeps them. */
  #isDisplaced(entry: number, { deliveredTo }: HostPacket): boolean {
    const { nat } = this.#parts;
    const isConnection = nat.protocol(entry) === PROTOCOL_TCP && isServed(nat, entry);
    return deliveredTo !== 0 && nat.direction[entry] === INBOUND && !isConnection;
  }

  #detach(entry: number): void {
    this.#parts.offload.forget(entry);
    this.#parts.nat.detach(entry);
  }

  /** Selects another port of the remote, so that the backend can tell the two flows apart. */
  #chooseOtherPort({ flow }: HostPacket): boolean {
    const { nat, reserved } = this.#parts;
    const { dip, dipPort, remote, remotePort, protocol, slot } = flow;
    for (let n = 1; n <= OTHER_PORTS_MAX; n++) {
      const port = reserved.portInside(remote, otherPortOf(remotePort, n));
      if (nat.findInside(dip, remote, dipPort, port, protocol, slot) !== NOT_FOUND) continue;
      flow.remotePortInside = port;
      return true;
    }
    return false;
  }
}
