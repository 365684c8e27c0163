/**
 * Creates NAT entries for the flows of the previous agent process. They come from the kernel's offloaded flows, its
 * SNAT sessions, and the copy on disk (`flow-copy.ts`), which also has all other flows. With an entry, a flow keeps its
 * translation and its port, and resets and idle timeouts can end it.
 *
 *     the flow's DIP is in the tables              -> NAT entry
 *     its SNAT port range is in the tables, too    -> the entry owns the port
 *     the Managers' view lacks one of them         -> the flow ends
 *     its gate is closed, or its fenced rule gone  -> the flow ends
 */
import type { OpenSession } from "../../../lib/dataplane/kernel-ports.js";
import type { InheritedFlow, OffloadedFlow, UnloggedFlow } from "../../../lib/dataplane/offloaded-flow.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { END_RANGE_GONE, endOf } from "../records/flow-ends.js";
import type { RecordParts } from "../records/flow-record.js";
import { NO_COUNTER, OF_CLIENTS, OF_SNAT } from "../counters.js";
import { isEvictable, type SourcePorts } from "../carrier/source-ports.js";
import type { FlowCopy } from "../flows/flow-copy.js";
import type { FlowLife } from "../flows/flow-life.js";
import type { FlowOffload } from "./flow-offload.js";
import { NatFlow } from "../flows/nat-flow.js";
import { CLOSING, ESTABLISHED, HALF_OPEN, UDP_ACTIVE } from "../flows/nat-queues.js";
import { INBOUND, OUTBOUND } from "../flows/nat-state.js";
import type { EndpointMappings } from "../snat/endpoint-mappings.js";
import type { KernelSnat } from "./kernel-snat.js";
import { isOver } from "../snat/reuse-terms.js";
import type { SnatPorts } from "../snat/snat-ports.js";
import type { OutboundVip } from "../tables/outbound-vips.js";
import { hasFin, restoreEstablished, restoreHandshake } from "../flows/tcp-track.js";

/** Time in ms after the Managers' first view in which declared ranges may still appear in the tables. */
const PORTS_DUE_MS = 10_000;
const NONE: readonly number[] = [];

export interface InheritedParts extends RecordParts {
  readonly ports: SnatPorts;
  readonly mappings: EndpointMappings;
  readonly offload: FlowOffload;
  readonly copy: FlowCopy;
  readonly kernelSnat: KernelSnat;
  readonly sources: SourcePorts;
}

export class InheritedFlows {
  readonly #parts: InheritedParts;
  readonly #life: FlowLife;
  readonly #flow = new NatFlow();
  /** Flows of the kernel that have no entry yet. */
  #flows: readonly InheritedFlow[];
  #sessions: readonly OpenSession[] = [];
  /** Flows of the copy that have no entry yet, as indexes in it. */
  #copied: readonly number[] = NONE;
  /** Outbound entries whose range is not in the tables yet. */
  #withoutPort: number[] = [];
  /** Deadline in ms for this host's ranges to appear in the tables. Flows that still lack their port then end. */
  #portsDueMs = Infinity;
  #lacksHeld = true;

  constructor(parts: InheritedParts, life: FlowLife) {
    this.#life = life;
    this.#parts = parts;
    this.#flows = parts.offload.takeInherited();
  }

  /** Adds the flows of the copy, as indexes in it. */
  addCopied(indexes: readonly number[]): void {
    this.#copied = indexes;
  }

  /** Call this after each change of the tables, before the next packet. */
  tablesChanged(nowMs: number): void {
    if (this.#lacksHeld && this.#parts.offload.tookOver && this.#parts.tables.carriers.size > 0) this.#adoptHeld(nowMs);
    if (this.#flows.length + this.#sessions.length + this.#copied.length + this.#withoutPort.length === 0) return;
    const { tables, offload, copy } = this.#parts;
    const isManagersView = tables.index() > 0; // else the rules come from the disk
    const left = this.#flows.filter((flow) => !this.#adoptOffloaded(flow, nowMs));
    const ended = new Set(isManagersView ? left : left.filter((flow) => this.#isShutOut(flow)));
    offload.disown([...ended]);
    this.#flows = left.filter((flow) => !ended.has(flow));
    const leftCopied = this.#copied.filter((index) => !this.#adoptCopied(index, nowMs));
    this.#copied = isManagersView ? NONE : leftCopied;
    this.addSessions(this.#sessions, nowMs);
    if (isManagersView) this.#sessions = [];
    if (this.#copied.length === 0) copy.forgetFormer();
    this.#withoutPort = this.#withoutPort.filter((entry) => this.#lacksPort(entry) && !this.#takePort(entry, nowMs));
    this.#awaitPorts(nowMs);
  }

  /** Returns entries whose ports this host no longer owns. */
  lost(nowMs: number): readonly number[] {
    if (nowMs < this.#portsDueMs) return NONE;
    const lost = this.#withoutPort.filter((entry) => this.#lacksPort(entry));
    this.#withoutPort = [];
    this.#portsDueMs = Infinity;
    return lost;
  }

  /** Adds the open sessions of the former process. */
  addSessions(sessions: readonly OpenSession[], nowMs: number): void {
    if (sessions.length === 0) return;
    this.#sessions = sessions.filter((session) => this.#adoptSession(session, nowMs) === NOT_FOUND);
    this.#awaitPorts(nowMs);
  }

  #awaitPorts(nowMs: number): void {
    if (this.#parts.tables.index() > 0) this.#portsDueMs = Math.min(this.#portsDueMs, nowMs + PORTS_DUE_MS);
  }

  /** Implements `AdoptSession` for a session that the kernel began without logging it, while the agent lagged. */
  adoptUnlogged(session: OpenSession, nowMs: number): number {
    const entry = this.#adoptSession(session, nowMs);
    if (entry === NOT_FOUND || this.#parts.nat.hasPort(entry)) return entry;
    this.#life.end(entry, END_RANGE_GONE, nowMs);
    return NOT_FOUND;
  }

  /** Creates the entry of an unlogged connection. `NOT_FOUND`: the entry exists already, or cannot be created. */
  adoptConnection(flow: UnloggedFlow, nowMs: number): number {
    const { nat, tables, addresses, offload } = this.#parts;
    const slot = tables.findDip(flow.dipId);
    if (slot === NOT_FOUND || !nat.hasInboundRoom) return NOT_FOUND;
    return this.#withFlow(
      { ...flow, protocol: PROTOCOL_TCP, locator: addresses.wordsOf(tables.locator(slot)) },
      () => {
        this.#flow.remotePortInside = flow.remotePortInside;
        const { dip, dipPort, remote, remotePort, remoteInside, vip, vipPort } = this.#flow;
        for (const former of new Set([
          nat.findOutside(remote, vip, remotePort, vipPort, PROTOCOL_TCP, slot),
          nat.findInside(dip, remoteInside, dipPort, flow.remotePortInside, PROTOCOL_TCP, slot),
        ]))
          if (former !== NOT_FOUND && (flow.source ? isEvictable(nat, former) : nat.isClosed(former)))
            this.#life.end(former, endOf(nat, former), nowMs);
        const other = nat.findAtLocator(remote, vip, remotePort, vipPort, PROTOCOL_TCP, slot, tables.locators);
        if (flow.isHalfOpen && !flow.source && other !== NOT_FOUND) {
          if (!nat.isClosed(other)) return NOT_FOUND; // L1 in `dip-choice.ts`
          this.#life.end(other, endOf(nat, other), nowMs);
        }
        const entry = this.#create(INBOUND, nowMs);
        if (entry === NOT_FOUND) return NOT_FOUND;
        restoreEstablished(nat, entry, flow.nextOfRemote, flow.nextOfBackend);
        this.#complete(entry, false, nowMs, nowMs);
        if (flow.isHalfOpen) restoreHandshake(nat, entry, flow.nextOfBackend, nowMs);
        else offload.consider(entry, nowMs);
        return entry;
      },
      slot,
    );
  }

  /** Returns the entry of a session, which it creates if necessary. Ends the flows that have had its port. */
  #adoptSession(session: OpenSession, nowMs: number): number {
    const { nat } = this.#parts;
    const sinceMs = nowMs - session.idleMs;
    return this.#withFlow(session, () => {
      const { dip, remote, dipPort, remotePort, protocol, slot, vip, vipPort } = this.#flow;
      const inside = nat.findInside(dip, remote, dipPort, remotePort, protocol, slot);
      if (inside !== NOT_FOUND) {
        if (nat.vip(inside) === vip && nat.vipPort(inside) === vipPort && !isOver(nat, inside)) return inside;
        this.#parts.offload.forget(inside);
        nat.detach(inside);
      }
      for (let holder; (holder = nat.holderOfPort(this.#flow, vipPort)) !== NOT_FOUND;)
        this.#life.end(holder, endOf(nat, holder), nowMs);
      const entry = this.#create(OUTBOUND, sinceMs);
      if (entry === NOT_FOUND) return NOT_FOUND;
      this.#complete(entry, false, sinceMs, nowMs);
      if (session.phase !== "established")
        nat.queues.move(entry, session.phase === "opening" ? HALF_OPEN : CLOSING, sinceMs);
      return entry;
    });
  }

  /** Creates the entry of a flow that the kernel translates. False: no entry could be created yet. */
  #adoptOffloaded(inherited: InheritedFlow, nowMs: number): boolean {
    const { offload } = this.#parts;
    const [flow, sinceMs] = [inherited.read(), nowMs - inherited.idleMs];
    const entry = this.#withFlow(flow, () => this.#create(offload.directionOf(inherited), sinceMs));
    if (entry === NOT_FOUND) return false;
    offload.adopt(entry, inherited);
    this.#complete(entry, flow.locator === null, sinceMs, nowMs);
    return true;
  }

  /** True if an inbound flow has a lease or a closed gate. It must end now: without an entry, nothing could stop it. */
  #isShutOut(inherited: InheritedFlow): boolean {
    const { offload, tables } = this.#parts;
    if (offload.directionOf(inherited) !== INBOUND) return false;
    const flow = inherited.read();
    if (offload.hasLease(flow)) return true;
    return (
      tables.endpoints.hasClosed && tables.endpoints.gate(this.#withFlow(flow, () => this.#endpoint())) === "closed"
    );
  }

  /** Endpoint of `#flow`, or `NOT_FOUND`. */
  #endpoint(): number {
    const { tables } = this.#parts;
    const { vip, protocol, vipPort, slot } = this.#flow;
    return tables.endpoints.find(vip, protocol, vipPort, tables.dipId(slot));
  }

  /** Fills `#flow` and returns the result of `create`, or `NOT_FOUND` if the flow's DIP is not in the tables. */
  #withFlow(flow: OffloadedFlow, create: () => number, slot?: number): number {
    const { addresses } = this.#parts;
    const numbers = [
      flow.locator ?? flow.dip,
      flow.dip,
      flow.remote,
      flow.vip,
      flow.source?.address ?? flow.remote,
    ].map((words) => {
      const [a = 0, b = 0, c = 0, d = 0] = words;
      return addresses.takeWords(a, b, c, d);
    });
    const [locator, dip, remote, vip, source] = numbers as [number, number, number, number, number];
    this.#setFlow(slot ?? this.#slotOf(locator, dip, vip, flow), flow.protocol);
    this.#flow.setInside(dip, flow.dipPort);
    this.#flow.setRemote(remote, flow.remotePort);
    this.#flow.setSource(source, flow.source?.port ?? flow.remotePort);
    this.#flow.setVip(vip, flow.vipPort);
    const entry = this.#flow.slot === NOT_FOUND ? NOT_FOUND : create();
    for (const number of numbers) addresses.release(number);
    return entry;
  }

  /**
   * Slot of the DIP of an offloaded flow, or `NOT_FOUND`. For floating IP at a shared locator only `FlowCopy` knows it.
   */
  #slotOf(locator: number, dip: number, vip: number, { protocol, vipPort, dipPort, source }: OffloadedFlow): number {
    const { tables } = this.#parts;
    const first = tables.locators.find(locator);
    if (first === NOT_FOUND) return NOT_FOUND;
    const slots = tables.locators
      .sharers(first)
      .filter((slot) => tables.address[slot] === dip && tables.carriers.has(slot) === (source !== undefined));
    if (slots.length === 0 && dip === vip && !tables.locators.isShared(first)) return first;
    // Tenants may have equal addresses. A backend with an identity may have got the address of another one meanwhile,
    // unless the rules are those from before the restart.
    const [only = NOT_FOUND] = slots;
    const mayBeNew =
      only !== NOT_FOUND && tables.index() > 0 && tables.dipItem(tables.dipId(only))?.identity !== undefined;
    if (slots.length < 2 && (!mayBeNew || dip === vip)) return only;
    const endpointOf = (slot: number): number => tables.endpoints.find(vip, protocol, vipPort, tables.dipId(slot));
    const user = slots.find((slot) => tables.leavesBy(tables.dipId(slot), vip) || endpointOf(slot) !== NOT_FOUND);
    const { backendSlots } = tables.portDips;
    const isOneBackend = slots.every((slot) => backendSlots[slot] === backendSlots[only]);
    const backend = backendSlots[user ?? (isOneBackend && !mayBeNew ? only : NOT_FOUND)];
    // The port selects among the DIPs of one backend. A former member has no endpoint, but its flows continue.
    const own = slots.filter((slot) => backendSlots[slot] === backend);
    const served = own.filter((slot) => endpointOf(slot) !== NOT_FOUND);
    if (served.length === 0) return source === undefined ? (backend ?? NOT_FOUND) : only;
    const member = served.find((slot) => tables.endpoints.dipPortFor(endpointOf(slot), vipPort) === dipPort);
    return member ?? own.find((slot) => !served.includes(slot)) ?? served[0]!; // it is not empty
  }

  /** Creates entries for the former pipeline's carried connections. They are half-open unless the copy has them. */
  #adoptHeld(nowMs: number): void {
    const { nat, sources, offload } = this.#parts;
    this.#lacksHeld = false;
    for (const flow of sources.heldByFormer().filter(({ protocol }) => protocol === PROTOCOL_TCP)) {
      const entry = this.#withFlow(flow, () => this.#create(INBOUND, nowMs));
      if (entry === NOT_FOUND) continue;
      this.#complete(entry, false, nowMs, nowMs);
      nat.queues.move(entry, HALF_OPEN, nowMs);
      offload.holdSource(entry);
    }
  }

  /** Creates the entry of a flow in the copy. False: try again when the tables have its DIP. */
  #adoptCopied(index: number, nowMs: number): boolean {
    const { addresses, copy, offload, nat } = this.#parts;
    const wasInKernel = offload.tookOver && copy.wasInKernel(index);
    if (wasInKernel && !copy.isCarried(index)) return true; // adopted from the kernel, or ended
    const flow = this.#flow;
    const direction = copy.read(index, flow);
    if (direction === NOT_FOUND) return wasInKernel;
    const isPlain = flow.vip === flow.dip;
    const { remote, vip, remotePort, vipPort, protocol, slot } = flow;
    const known = nat.findAtLocator(remote, vip, remotePort, vipPort, protocol, slot, this.#parts.tables.locators);
    const isHeld = known !== NOT_FOUND && nat.state(known) === HALF_OPEN && copy.isCarried(index); // see `#adoptHeld`
    const entry = isHeld ? known : wasInKernel ? NOT_FOUND : this.#create(direction, nowMs);
    addresses.release(flow.remote);
    addresses.release(flow.vip);
    if (entry === NOT_FOUND) return true; // already adopted from the kernel, ended, or no room
    copy.adopt(index, entry);
    this.#complete(entry, isPlain, nowMs, nowMs);
    offload.holdSource(entry);
    if (copy.isUnanswered(index)) nat.linger(entry, nowMs); // it may be part of a flood
    return true;
  }

  /**
   * Creates an entry for `#flow`. `NOT_FOUND`: the entry exists already, there is no room, or the endpoint has
   * meanwhile been drained, closed by its gate, or removed from a fenced port.
   */
  #create(direction: number, sinceMs: number): number {
    const { nat, tables, offload, addresses } = this.#parts;
    const { slot, protocol, dip, dipPort, remote, remotePort, remoteInside, remotePortInside, vip, vipPort } =
      this.#flow;
    const isTaken =
      nat.findOutside(remote, vip, remotePort, vipPort, protocol, slot) !== NOT_FOUND ||
      nat.findInside(dip, remoteInside, dipPort, remotePortInside, protocol, slot) !== NOT_FOUND;
    if (isTaken) return NOT_FOUND;
    if (direction === INBOUND) {
      const endpoint = this.#endpoint();
      const hasEnded =
        endpoint === NOT_FOUND
          ? offload.hasLease({ vip: addresses.wordsOf(vip), protocol, vipPort })
          : !tables.endpoints.keepsFlows(endpoint);
      if (hasEnded) return NOT_FOUND;
    }
    const entry = nat.create(this.#flow, direction, protocol === PROTOCOL_TCP ? ESTABLISHED : UDP_ACTIVE, sinceMs);
    if (entry !== NOT_FOUND) this.#parts.sources.created(entry);
    return entry;
  }

  /** `isPlain`: the flow's packets leave with their backend's own address, not with a VIP's. */
  #complete(entry: number, isPlain: boolean, sinceMs: number, nowMs: number): void {
    const { nat } = this.#parts;
    if (nat.direction[entry] === OUTBOUND) this.#leavesBy(entry, isPlain, nowMs);
    else this.#belongsToEndpoint(entry);
    nat.queues.move(entry, nat.idleQueue[entry]!, sinceMs);
    if (hasFin(nat, entry)) nat.keepClosing(entry, sinceMs);
    this.#parts.kernelSnat.changed(entry);
  }

  #belongsToEndpoint(entry: number): void {
    const { nat, tables, counters } = this.#parts;
    const dipId = tables.dipId(nat.dipSlot(entry));
    const endpoint = tables.endpoints.find(nat.vip(entry), nat.protocol(entry), nat.vipPort(entry), dipId);
    nat.counter[entry] = NO_COUNTER;
    if (endpoint === NOT_FOUND) return; // a direct flow, or a flow whose rule is gone: it ends by itself
    nat.counter[entry] = counters.counterOf(tables.endpoints.vipId(endpoint), dipId, OF_CLIENTS);
    tables.endpoints.applyIdle(endpoint, nat, entry);
  }

  /** Completes an outbound entry. `isPlain`: it leaves with its backend's own address, not with a VIP's. */
  #leavesBy(entry: number, isPlain: boolean, nowMs: number): void {
    const { nat, tables, counters } = this.#parts;
    nat.counter[entry] = NO_COUNTER;
    if (isPlain) return;
    const by = this.#outboundVip(entry);
    if (by !== undefined) {
      nat.counter[entry] = counters.counterOf(by.vipId, tables.dipId(nat.dipSlot(entry)), OF_SNAT);
      nat.setIdle(entry, nat.protocol(entry) === PROTOCOL_TCP ? by.tcpIdleMs : by.udpIdleMs, by.resetsWhenIdle);
    }
    if (!this.#takePort(entry, nowMs)) this.#withoutPort.push(entry);
  }

  #takePort(entry: number, nowMs: number): boolean {
    const { nat, tables, ports, mappings } = this.#parts;
    const slot = nat.dipSlot(entry);
    const dipId = tables.dipId(slot);
    const [vip, port, protocol] = [nat.vip(entry), nat.vipPort(entry), nat.protocol(entry)];
    if (protocol === PROTOCOL_UDP && this.#outboundVip(entry)?.mapsEndpointIndependently === true) {
      const mapping = mappings.adopt(dipId, slot, nat.dipPort(entry), vip, port, nowMs);
      if (mapping !== NOT_FOUND) nat.takeMapping(entry, mappings.range(mapping), mapping);
      this.#parts.kernelSnat.changed(entry);
      return mapping !== NOT_FOUND;
    }
    this.#setFlow(slot, protocol);
    this.#flow.setRemote(nat.remote(entry), nat.remotePort(entry));
    this.#flow.setVip(vip, port);
    if (!ports.adopt(dipId, this.#flow, nowMs)) return false;
    nat.takePort(entry, ports.allocatedRange, ports.allocatedUse);
    this.#parts.kernelSnat.changed(entry);
    return true;
  }

  #setFlow(slot: number, protocol: number): void {
    this.#flow.slot = slot;
    this.#flow.protocol = protocol;
  }

  /** True if the entry still exists and has no port. Another flow may have reused the index by now. */
  #lacksPort(entry: number): boolean {
    const { nat } = this.#parts;
    return nat.isLive(entry) && nat.direction[entry] === OUTBOUND && !nat.hasPort(entry);
  }

  #outboundVip(entry: number): OutboundVip | undefined {
    const { nat, tables } = this.#parts;
    return tables.outboundVips(tables.dipId(nat.dipSlot(entry))).find(({ vip }) => vip === nat.vip(entry));
  }
}
