/**
 * Finds the DIP of a tunnel packet whose locator several DIPs share. The tunnel does not say which one the MUX has
 * chosen, so the host repeats the choice among the DIPs of this locator, in the MUX's order:
 *
 *     NAT entry of the flow                      -> its DIP
 *     a backend tag in the outer header          -> the tagged DIP
 *     endpoints of the port: a rule              -> owner of the flow's Maglev slot, or its first fallback that is here
 *                            inbound NAT         -> the DIP of the endpoint
 *     SNAT range                                 -> its owner
 *     endpoints for all ports                    -> as for a rule
 *
 * Invariants
 *  (L1) A flow has at most one NAT entry among the DIPs of a locator. The kernel's key of an offloaded flow has no DIP.
 *  (L2) With the view of the MUX, the host chooses the same member, so shares and weights are those of the pool. With
 *       another view it chooses a member that its own view has in service, and reports the flow
 *       (`flows/pinned-flows.ts`).
 *  (L3) A packet that the kernel has delivered belongs to the DIP that it has chosen, whatever the tables say by now.
 *  (L4) An open TCP connection never moves, except a carried one for which the kernel has delivered another SYN.
 *  (L5) A copy of a SYN may *displace* a flow whose answer the client has accepted. If the new DIP refuses the client's
 *       segments within `DISPLACED_MS`, they return to the former one. A displaced carried flow keeps its source only
 *       among the kernel's pending flows, so the pipeline leaves an answered one at a member that still serves.
 */
import { RANGE_SHIFT } from "../../lib/dataplane/layouts.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { hasPorts, isIcmp, startsTcpFlow } from "../../lib/packet/parse.js";
import { readBackendTag, TAG_BITS, tagOf, TO_OWNER } from "../../lib/packet/backend-tag.js";
import { TCP_ACKNOWLEDGEMENT, TCP_RST, TCP_SYN } from "../../lib/packet/tcp.js";
import type { FlowLife } from "./flows/flow-life.js";
import { HALF_OPEN } from "./flows/nat-queues.js";
import { INBOUND } from "./flows/nat-state.js";
import { hasSeenBackend, isForeign, isReturned } from "./flows/tcp-track.js";
import { DISPLACED_MS } from "./flows/unknown-flows.js";
import { findHairpin } from "./hairpin.js";
import type { HostPacket } from "./host-packet.js";
import type { HostParts } from "./host-parts.js";
import { END_REPLACED, endOf } from "./records/flow-ends.js";
import { SlotHash } from "./tables/slot-hash.js";

/** Maximum number of flows in `#asked`, and in `#displaced`. The oldest one is evicted. */
const SEARCHES_MAX = 10_000;

/** Ids of DIPs. In `#displaced`, each has the time of the move, and the client port that its backend has seen. */
type Dips = Map<number, readonly [atMs: number, portInside: number]>;
type DipsByFlow = Map<string, Dips>;

export class DipChoice {
  /** If the last packet of `forPacket` returns to a former DIP (L5): the client port that this saw. Otherwise null. */
  formerPort: number | null = null;
  readonly #parts: HostParts;
  readonly #life: FlowLife;
  readonly #hash: SlotHash;
  /** Flow of the current packet. `slot`: any DIP of its locator. `ports`: as MUXes hash them. */
  readonly #flow = { slot: 0, remote: 0, remotePort: 0, vip: 0, vipPort: 0, protocol: 0, ports: 0 };
  /** DIPs that have refused a flow, and those from which it was displaced (L5). */
  readonly #asked: DipsByFlow = new Map();
  readonly #displaced: DipsByFlow = new Map();

  constructor(parts: HostParts, life: FlowLife) {
    this.#parts = parts;
    this.#life = life;
    this.#hash = new SlotHash(parts.addresses);
  }

  /** Sets the DIP of a decapsulated packet that has ports, or needs none. */
  forPacket(packet: HostPacket, nowMs: number): void {
    const { tables, nat } = this.#parts;
    this.formerPort = null;
    if (!tables.locators.isShared(packet.slot)) return;
    const entry = this.#entryOf(packet, nowMs);
    const chosen = entry === NOT_FOUND ? this.#withoutEntry(packet, nowMs) : this.#forEntry(packet, entry, nowMs);
    if (entry !== NOT_FOUND && chosen !== nat.dipSlot(entry)) this.#displace(entry, nowMs); // (L1)
    this.#assign(packet, chosen);
  }

  /** Sets the DIP of a tunnel packet that the kernel has delivered (L3). */
  forDelivered(packet: HostPacket, nowMs: number): void {
    const { tables, nat } = this.#parts;
    if (!tables.locators.isShared(packet.slot)) return;
    const entry = this.#entryOf(packet, nowMs);
    const chosen = this.#slotOf(packet.deliveredTo);
    // A carried flow that moves gets a new source in the kernel, so the former backend receives no more packets.
    const isCarriedAnew = () => tables.carriers.has(chosen) && tables.carriers.has(nat.dipSlot(entry));
    if (entry === NOT_FOUND) this.#assign(packet, chosen === NOT_FOUND ? this.#forNewFlow(packet) : chosen);
    else if (chosen === NOT_FOUND || !(this.#mayMove(entry) || isCarriedAnew()))
      this.#assign(packet, nat.dipSlot(entry));
    else {
      if (chosen !== nat.dipSlot(entry)) this.#displace(entry, nowMs); // (L1)
      this.#assign(packet, chosen);
    }
  }

  /** Sets the DIP of a decapsulated ICMP error. The second argument is the quoted packet, sent by the VIP. */
  forError(packet: HostPacket, { source, destination, inner }: HostPacket): void {
    const { tables, nat } = this.#parts;
    if (!tables.locators.isShared(packet.slot)) return;
    this.#setFlow(packet.slot, destination, inner.destinationPort, source, inner.sourcePort, inner.protocol);
    const entry = this.#findEntry();
    this.#assign(packet, entry === NOT_FOUND ? this.#byPort() : nat.dipSlot(entry));
  }

  /**
   * True if a backend's reply without a NAT entry may create one for this flow (L1). Ends another DIP's entry if that
   * backend has refused the flow or not answered. A SYN-ACK is too late if the SYN has since gone on to the other DIP.
   */
  claims({ slot, destination, inner }: HostPacket, vip: number, vipPort: number, nowMs: number): boolean {
    const { tables, nat } = this.#parts;
    const { destinationPort, protocol, tcpFlags } = inner;
    const entry = nat.findAtLocator(destination, vip, destinationPort, vipPort, protocol, slot, tables.locators);
    if (entry === NOT_FOUND) return true;
    if (nat.dipSlot(entry) === slot || (protocol === PROTOCOL_TCP && (tcpFlags & TCP_RST) !== 0)) return false;
    const wasGuess = isForeign(nat, entry) && !isReturned(nat, entry);
    if (protocol === PROTOCOL_TCP && (tcpFlags & TCP_SYN) !== 0 && !wasGuess) return false;
    if (!nat.isClosed(entry) && !this.#life.isUnanswered(entry)) return false;
    this.#end(entry, nowMs);
    return true;
  }

  /** Makes the packet's flow the current one, and returns its entry or `NOT_FOUND`. */
  #entryOf({ slot, source, destination, inner }: HostPacket, nowMs: number): number {
    this.#setFlow(slot, source, inner.sourcePort, destination, inner.destinationPort, inner.protocol);
    if (isIcmp(inner)) this.#flow.ports = inner.icmpId;
    const entry = this.#findEntry();
    if (entry === NOT_FOUND && this.#asked.size > 0) this.#forgetSearch(nowMs);
    return entry;
  }

  /** True if the entry's flow may move to another DIP: it is inbound and no open TCP connection (L4). */
  #mayMove(entry: number): boolean {
    const { nat } = this.#parts;
    const isOpen =
      nat.protocol(entry) === PROTOCOL_TCP && !nat.isClosed(entry) && nat.queues.queueOf[entry] !== HALF_OPEN;
    return nat.direction[entry] === INBOUND && !isOpen;
  }

  #setFlow(slot: number, remote: number, remotePort: number, vip: number, vipPort: number, protocol: number): void {
    const flow = this.#flow;
    flow.slot = slot;
    flow.remote = remote;
    flow.remotePort = remotePort;
    flow.vip = vip;
    flow.vipPort = vipPort;
    flow.protocol = protocol;
    flow.ports = (remotePort << 16) | vipPort;
  }

  /** Assigns the packet to the DIP in `slot`. `NOT_FOUND` leaves it at its locator's first DIP, without an endpoint. */
  #assign(packet: HostPacket, slot: number): void {
    if (slot !== NOT_FOUND) this.#parts.tables.assign(packet, slot);
  }

  /** Ends the entry of the current flow, which moves to another DIP. */
  #displace(entry: number, nowMs: number): void {
    const { nat, tables } = this.#parts;
    const mayReturn = this.#flow.protocol === PROTOCOL_TCP && !nat.isClosed(entry) && !isForeign(nat, entry); // (L5)
    if (mayReturn) {
      this.#dipsIn(this.#displaced).set(tables.dipId(nat.dipSlot(entry)), [nowMs, nat.remotePortInside(entry)]);
      this.#life.unknown.displacedAtMs = nowMs;
    }
    this.#end(entry, nowMs, mayReturn && tables.carriers.has(nat.dipSlot(entry)));
  }

  #end(entry: number, nowMs: number, keepsSource = false): void {
    const { nat, offload } = this.#parts;
    // A returned SYN's ports may have a newer kernel flow.
    if (!isReturned(nat, entry) && !keepsSource) offload.takeBack(entry);
    this.#life.end(entry, nat.isClosed(entry) ? endOf(nat, entry) : END_REPLACED, nowMs);
  }

  #key(): string {
    const { remote, vip, ports } = this.#flow;
    return `${remote} ${vip} ${ports}`;
  }

  /** Returns the DIPs of the current flow, which it adds to `flows` if necessary. */
  #dipsIn(flows: DipsByFlow): Dips {
    const key = this.#key();
    const dipIds: Dips = flows.get(key) ?? new Map();
    if (flows.size >= SEARCHES_MAX) flows.delete(flows.keys().next().value!); // it is not empty
    flows.set(key, dipIds);
    return dipIds;
  }

  #forgetSearch(nowMs: number): void {
    if (this.#life.unknown.hasInbound(PROTOCOL_TCP, nowMs)) this.#asked.delete(this.#key());
    else this.#asked.clear();
  }

  #findEntry(): number {
    const { tables, nat } = this.#parts;
    const { slot, remote, remotePort, vip, vipPort, protocol } = this.#flow;
    const entry = nat.findAtLocator(remote, vip, remotePort, vipPort, protocol, slot, tables.locators);
    if (entry !== NOT_FOUND) return entry;
    // The entry of a backend that talks to itself has another remote address.
    const sharers = tables.locators.sharers(slot);
    for (let at = 0; at < sharers.length; at++) {
      const sharer = sharers[at]!; // at < length
      if (tables.address[sharer] !== remote) continue;
      const hairpin = findHairpin(this.#parts, vip, remotePort, vipPort, protocol, sharer);
      if (hairpin !== NOT_FOUND) return hairpin;
    }
    return NOT_FOUND;
  }

  // ---- the following return the slot of a DIP; all but `#forEntry` may return `NOT_FOUND` ----

  #forNewFlow(packet: HostPacket): number {
    const named = this.#slotOf(this.#namedBy(packet));
    return named === NOT_FOUND ? this.#byPort() : named;
  }

  /** Chooses the DIP of a flow without an entry. Carriers reset unknown connections, so other DIPs are tried first. */
  #withoutEntry(packet: HostPacket, nowMs: number): number {
    const { carriers, endpoints } = this.#parts.tables;
    const { vip, vipPort, protocol } = this.#flow;
    const chosen = this.#forNewFlow(packet);
    if (chosen === NOT_FOUND || !carriers.has(chosen) || protocol !== PROTOCOL_TCP) return chosen;
    if (startsTcpFlow(packet.inner) || !this.#life.unknown.hasInbound(protocol, nowMs)) return chosen;
    const backend = endpoints.dipsAt(vip, protocol, vipPort).find((dipId) => this.#isBackend(dipId));
    return backend === undefined ? chosen : this.#slotOf(backend);
  }

  /** True for a DIP of the locator that has the flow's endpoint, and is no carrier DIP. */
  #isBackend(dipId: number): boolean {
    return this.#endpointOf(dipId) !== NOT_FOUND && !this.#parts.tables.carriers.has(this.#slotOf(dipId));
  }

  #forEntry(packet: HostPacket, entry: number, nowMs: number): number {
    const { nat } = this.#parts;
    const other = this.#mayMove(entry) ? this.#successor(packet, entry, nowMs) : NOT_FOUND;
    return other === NOT_FOUND ? nat.dipSlot(entry) : other;
  }

  /** Returns the DIP to which this packet moves the flow of an inbound entry, or `NOT_FOUND`. */
  #successor(packet: HostPacket, entry: number, nowMs: number): number {
    const { nat, tables } = this.#parts;
    if (this.#flow.protocol !== PROTOCOL_TCP) return NOT_FOUND;
    const dipId = tables.dipId(nat.dipSlot(entry));
    const rule = tables.ruleOf(this.#flow.vip, PROTOCOL_TCP, this.#flow.vipPort, dipId);
    if (startsTcpFlow(packet.inner)) {
      // As at a MUX, a retransmitted SYN goes to the same member while that member accepts new connections.
      const isCopy = !nat.isClosed(entry) && rule !== NOT_FOUND && tables.owners.serves(rule, dipId);
      if (isCopy && tables.carriers.has(nat.dipSlot(entry)) && hasSeenBackend(nat, entry)) return NOT_FOUND; // (L5)
      const named = this.#namedBy(packet);
      return named !== 0 ? this.#slotOf(named) : isCopy ? NOT_FOUND : this.#byPort();
    }
    const former = this.#takeDisplaced(packet, entry, nowMs);
    if (former !== NOT_FOUND) return former;
    const mayBeHere = this.#life.unknown.hasInbound(PROTOCOL_TCP, nowMs) && this.#life.isForeign(entry, nowMs);
    return mayBeHere && rule !== NOT_FOUND ? this.#nextSharer(rule, dipId) : NOT_FOUND;
  }

  /** Returns a DIP from which the flow was moved recently, each one once (L5). Sets `formerPort`. */
  #takeDisplaced({ batch, inner }: HostPacket, entry: number, nowMs: number): number {
    const { nat } = this.#parts;
    if (!this.#life.unknown.hasDisplaced(nowMs) || !isForeign(nat, entry)) return NOT_FOUND;
    if (nat.history.fitsSynAck(entry, batch.view.getInt32(inner.transportOffset + TCP_ACKNOWLEDGEMENT)))
      return NOT_FOUND;
    const dipIds = this.#displaced.get(this.#key());
    for (const [dipId, [atMs, portInside]] of dipIds ?? []) {
      dipIds?.delete(dipId);
      const slot = this.#slotOf(dipId);
      if (nowMs - atMs >= DISPLACED_MS || slot === nat.dipSlot(entry) || !this.#isOpen(dipId)) continue;
      this.formerPort = portInside;
      return slot;
    }
    return NOT_FOUND;
  }

  /**
   * Second chance among the DIPs of the locator, for a host that lacks entries for some flows. It tries the owners, the
   * fallbacks, and then all others, since a MUX may dispatch to any member. The order changes with the members' health.
   */
  #nextSharer(rule: number, refusing: number): number {
    const { owners, hasher, endpoints } = this.#parts.tables;
    if (hasher === null) return NOT_FOUND;
    const { remote, vip, vipPort, ports, protocol } = this.#flow;
    const asked = this.#dipsIn(this.#asked).set(refusing, [0, 0]);
    const hash = this.#hash.of(hasher, remote, vip, ports, protocol, owners.distribution(rule));
    const count = owners.addFallbacks(rule, hash, owners.lookUp(owners.poolId(rule), hash));
    const order = [...owners.owners.subarray(0, count), ...endpoints.dipsAt(vip, protocol, vipPort)];
    return this.#slotOf(order.find((dipId) => !asked.has(dipId) && this.#isBackend(dipId)) ?? 0);
  }

  #byPort(): number {
    const { ports } = this.#parts;
    const { vip, vipPort, protocol } = this.#flow;
    if (!hasPorts(protocol)) return this.#member(PROTOCOL_UDP, 0); // only a rule for all ports has other protocols
    const member = this.#member(protocol, vipPort);
    if (member !== NOT_FOUND) return member;
    const range = ports.findRange(vip, protocol, vipPort >>> RANGE_SHIFT);
    const owner = range === NOT_FOUND ? NOT_FOUND : this.#slotOf(ports.ownerOf(range));
    return owner === NOT_FOUND ? this.#member(protocol, 0) : owner;
  }

  /** Chooses among the DIPs that have an endpoint for exactly this port. 0: for all ports. */
  #member(protocol: number, port: number): number {
    const { endpoints, owners, hasher } = this.#parts.tables;
    const flow = this.#flow;
    const dipIds = endpoints.dipsAt(flow.vip, protocol, port);
    const rule = dipIds.length > 1 ? owners.findRule(flow.vip, port, protocol) : NOT_FOUND;
    if (rule !== NOT_FOUND && hasher !== null) {
      const hash = this.#hash.of(hasher, flow.remote, flow.vip, flow.ports, flow.protocol, owners.distribution(rule));
      const chosen = owners.choose(rule, hash, this.#isOpen); // (L2)
      if (chosen !== 0) return this.#slotOf(chosen);
    }
    let ended = NOT_FOUND;
    for (let at = 0; at < dipIds.length; at++) {
      const dipId = dipIds[at]!; // at < length
      if (this.#isOpen(dipId)) return this.#slotOf(dipId);
      if (ended === NOT_FOUND) ended = this.#slotOf(dipId);
    }
    return ended;
  }

  /** Slot of the DIP if it has the flow's locator. */
  #slotOf(dipId: number): number {
    const { tables } = this.#parts;
    const slot = tables.findDip(dipId);
    return tables.locators.isSame(this.#flow.slot, slot) ? slot : NOT_FOUND;
  }

  // ---- endpoints ----

  /** Id of the DIP that the backend tag on a SYN or a datagram names, or 0. */
  #namedBy({ batch, outer, inner }: HostPacket): number {
    const { endpoints, owners } = this.#parts.tables;
    const { vip, vipPort, protocol } = this.#flow;
    const tag =
      startsTcpFlow(inner) || protocol === PROTOCOL_UDP ? readBackendTag(batch.view, outer) & TAG_BITS : TO_OWNER;
    if (tag === TO_OWNER) return 0;
    const port = endpoints.dipsAt(vip, protocol, vipPort).length > 0 ? vipPort : 0;
    if (!owners.usesTags(owners.findRule(vip, port, protocol))) return 0;
    return endpoints.dipsAt(vip, protocol, port).find((dipId) => tagOf(dipId) === tag && this.#isOpen(dipId)) ?? 0;
  }

  /** Returns the DIP's endpoint for the flow. `NOT_FOUND`: there is none, or the DIP has another locator. */
  #endpointOf(dipId: number): number {
    const { vip, vipPort, protocol } = this.#flow;
    if (this.#slotOf(dipId) === NOT_FOUND) return NOT_FOUND;
    return this.#parts.tables.endpoints.find(vip, protocol, vipPort, dipId);
  }

  readonly #isOpen = (dipId: number): boolean => {
    const endpoint = this.#endpointOf(dipId);
    return endpoint !== NOT_FOUND && !this.#parts.tables.endpoints.isEnded(endpoint);
  };
}
