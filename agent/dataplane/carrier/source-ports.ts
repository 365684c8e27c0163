/**
 * Allocates the *sources* of carried flows: the address and port that an agentless backend sees in place of the client
 * (`lib/dataplane/carried-flows.ts`). The kernel chooses and logs most (`agent/kernel/bpf/host-sources.h`). A source
 * must be unique only per backend port, so the inside index of the NAT table shows which sources are in use.
 *
 * (S1) Each open flow has keys in the kernel: as an offloaded flow, or *held*. Otherwise the kernel could give its
 *      source to another client, and would leave the backend's packets to the server's network stack. While the
 *      kernel's map is full, a flow only gets its backend's packets, and each of its packets tries to hold it again.
 * (S2) A new flow may evict handshakes, closed connections and brief UDP exchanges. Such flows hold at most a quarter
 *      of the sources. The kernel may reassign their other sources without logging it, so the agent checks before use.
 * (S3) UDP flows of a few datagrams, such as DNS queries, keep at most half of the sources for their idle time.
 */
import type { IpAddress } from "../../../lib/core/brands.js";
import type { Random } from "../../../lib/core/random.js";
import {
  type CarriedEnds,
  type CarriedFlow,
  type CarrierPlan,
  checkPortsOf,
  type ClientEnds,
  flowPortsOf,
  indexOfSource,
  isInRun,
  type KernelSources,
  NO_CARRIER_PLAN,
  portOfSource,
} from "../../../lib/dataplane/carried-flows.js";
import type { FlowSource, OffloadedFlow } from "../../../lib/dataplane/offloaded-flow.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import { NatFlow } from "../flows/nat-flow.js";
import { HALF_OPEN, UDP_ANSWERED, UDP_UNANSWERED } from "../flows/nat-queues.js";
import type { NatState } from "../flows/nat-state.js";
import { hasBothFins } from "../flows/tcp-track.js";
import type { HostPacket } from "../host-packet.js";
import type { CarrierPath } from "../health-check-host.js";
import { BACKEND, REMOTE } from "../records/flow-history.js";
import { NO_ADDRESS } from "../tables/addresses.js";
import type { HostTables } from "../tables/tables.js";

/** Number of random tries. With 90 % of the sources held, one flow in 700,000 finds none. */
const TRIES = 128;
/** Time in ms for adopting a former process's flows. The kernel then releases the sources that process held. */
const INHERITED_MS = 10_000;
/** Number of datagrams up to which a flow is short (S3). A resolver asks for A and AAAA, and may repeat both. */
const SHORT_DATAGRAMS = 8;
/** Values of `#holds`. `TENTATIVE`: the entry was evictable (S2) when its hold began. */
const [NOT_HELD, HELD, TENTATIVE] = [0, 1, 2];
const NONE: readonly number[] = [];

/** True if the entry's source may go to a new flow (S2). */
export function isEvictable(nat: NatState, entry: number): boolean {
  const state = nat.state(entry);
  return state === HALF_OPEN || state === UDP_UNANSWERED || state === UDP_ANSWERED || isOver(nat, entry);
}

const isOver = (nat: NatState, entry: number): boolean => nat.isClosed(entry) || hasBothFins(nat, entry);

export class SourcePorts {
  plan = NO_CARRIER_PLAN;
  /** Ends an entry whose source goes to another flow. */
  endFlow: (entry: number, nowMs: number) => void = () => undefined;
  readonly #kernel: KernelSources | null;
  readonly #tables: HostTables;
  readonly #nat: NatState;
  readonly #random: Random;
  readonly #flow = new NatFlow();
  readonly #holds: Uint8Array;
  /** Numbers of UDP entries and of tentative holds, by slot. */
  readonly #datagramFlows: Int32Array;
  readonly #tentative: Int32Array;
  /** Source addresses by backend address, both as numbers of `Addresses`. The map holds a reference to each. */
  #sources = new Map<number, readonly number[]>();
  #flowPorts = flowPortsOf(this.plan.ports);
  #formerDueMs: number | null = null;

  constructor(kernel: KernelSources | null, tables: HostTables, nat: NatState, random: Random) {
    this.#kernel = kernel;
    this.#tables = tables;
    this.#nat = nat;
    this.#random = random;
    this.#holds = nat.records.column(Uint8Array);
    this.#tentative = new Int32Array(tables.address.length);
    this.#datagramFlows = new Int32Array(tables.address.length);
  }

  /** Sets the sources for new flows. Existing flows keep their sources. */
  setPlan(plan: CarrierPlan): void {
    const { addresses } = this.#tables;
    const before = this.#sources;
    const numbersOf = (texts: readonly IpAddress[]): number[] => texts.map((text) => addresses.take(text));
    this.#sources = new Map([...plan.sources].map(([backend, own]) => [addresses.take(backend), numbersOf(own)]));
    for (const number of [...before].flat(2)) addresses.release(number);
    this.#flowPorts = flowPortsOf(plan.ports);
    this.#kernel?.setPorts(plan.ports);
    this.plan = plan;
  }

  /** Source address numbers for the DIP in `slot`. Empty if its backend is not carried or is unreachable. */
  addressesOf(slot: number): readonly number[] {
    return (this.#tables.carriers.has(slot) && this.#sources.get(this.#tables.address[slot]!)) || NONE;
  }

  /** Number of flows that one port of the backend in `slot` can have. */
  capacityOf(slot: number): number {
    return this.addressesOf(slot).length * this.#flowPorts.count;
  }

  /** See `HealthCheckHost.carrierPathOf`. */
  checkPathOf(slot: number): CarrierPath | string | null {
    const { carriers, addresses, address } = this.#tables;
    if (!carriers.has(slot)) return null;
    const backend = addresses.format(address[slot]!); // a slot in use
    const sources = this.plan.sources.get(backend);
    if (sources === undefined) return this.plan.faults.get(backend) ?? "its carrier has not found a way to it yet";
    return { sources, ports: checkPortsOf(this.plan.ports) };
  }

  /** True for a carried backend's packet to one of the source ports that are reserved for health checks. */
  isForCheck({ slot, inner }: HostPacket): boolean {
    return this.#tables.carriers.has(slot) && isInRun(checkPortsOf(this.plan.ports), inner.destinationPort);
  }

  // ---- new flows ----

  /** Sets the flow's source from the kernel's log and evicts its holder. False: `word` names no valid source. */
  follow(flow: NatFlow, word: number, nowMs: number): boolean {
    const address = this.addressesOf(flow.slot)[indexOfSource(word)] ?? NO_ADDRESS;
    if (word === 0 || address === NO_ADDRESS) return false;
    flow.setSource(address, portOfSource(word));
    const holder = this.#holderOf(flow);
    // The holder may still look open here, although the kernel has seen its connection end.
    if (holder !== NOT_FOUND) this.endFlow(holder, nowMs);
    return true;
  }

  /** True if `word`, a logged packet's source (see `sourceWord`), differs from the entry's. False for 0 (none). */
  hasOther(entry: number, word: number): boolean {
    const nat = this.#nat;
    const address = this.addressesOf(nat.dipSlot(entry))[indexOfSource(word)];
    return word !== 0 && (nat.remotePortInside(entry) !== portOfSource(word) || nat.remoteInside(entry) !== address);
  }

  /** As `follow`, for a flow that the kernel may have begun without the log. */
  followUnlogged(flow: NatFlow, nowMs: number): boolean {
    const words = this.addressesOf(flow.slot).map((number) => this.#tables.addresses.wordsOf(number));
    return this.follow(flow, this.#kernel?.given(flow.words(this.#tables), words) ?? 0, nowMs);
  }

  /** Chooses a source for the flow, and evicts its holder if necessary. Returns false if none is available. */
  choose(flow: NatFlow, nowMs: number): boolean {
    const [nat, own] = [this.#nat, this.addressesOf(flow.slot)];
    if (own.length === 0) return false;
    const { first, count } = this.#flowPorts;
    let oldest = NOT_FOUND;
    for (let left = TRIES; left > 0; left--) {
      flow.setSource(own[this.#random.below(own.length)]!, first + this.#random.below(count)); // below its length
      const holder = this.#holderOf(flow);
      if (holder === NOT_FOUND && this.#takeInKernel(flow)) return true;
      if (holder === NOT_FOUND || !isEvictable(nat, holder)) continue;
      if (oldest === NOT_FOUND || nat.queues.idleMs(holder, nowMs) > nat.queues.idleMs(oldest, nowMs)) oldest = holder;
    }
    if (oldest === NOT_FOUND) return false;
    flow.setSource(nat.remoteInside(oldest), nat.remotePortInside(oldest));
    const isKnown = !this.isOutdated(oldest);
    this.endFlow(oldest, nowMs);
    return this.#takeInKernel(flow, isKnown);
  }

  #holderOf({ dip, remoteInside, dipPort, remotePortInside, protocol, slot }: NatFlow): number {
    return this.#nat.findInside(dip, remoteInside, dipPort, remotePortInside, protocol, slot);
  }

  #takeInKernel(flow: NatFlow, isKnown = false): boolean {
    const source = this.#sourceAt(flow.slot, flow.remoteInside, flow.remotePortInside);
    return this.#kernel?.take({ ...flow.words(this.#tables), source }, isKnown) ?? true;
  }

  /** Prepares the kernel for the answers to a packet of a health check. Returns false if it must not be sent. */
  expectAnswers({ inner, slot }: HostPacket): boolean {
    if (this.#kernel === null || !this.#tables.carriers.has(slot)) return true;
    const source = this.#sourceAt(slot, this.#tables.addresses.findSource(inner), inner.sourcePort);
    return this.#kernel.expectAnswers(this.#endsAt(slot, inner.protocol, inner.destinationPort, source));
  }

  /** Returns the client of a backend's packet if the kernel has begun its flow without the log, or null. */
  unloggedClientOf({ inner, slot, destination }: HostPacket): ClientEnds | null {
    const source = this.#sourceAt(slot, destination, inner.destinationPort);
    return this.#kernel?.unlogged(this.#endsAt(slot, inner.protocol, inner.sourcePort, source)) ?? null;
  }

  #endsAt(slot: number, protocol: number, dipPort: number, source: FlowSource): CarriedEnds {
    const { addresses, address } = this.#tables;
    return { protocol, dip: addresses.wordsOf(address[slot]!), dipPort, source }; // a slot in use
  }

  // ---- entries; all methods ignore those that are not carried ----

  /** Returns the source of the entry's flow, or undefined if the flow is not carried. */
  sourceOf(entry: number): FlowSource | undefined {
    const nat = this.#nat;
    if (!this.#isCarried(entry)) return undefined;
    return this.#sourceAt(nat.dipSlot(entry), nat.remoteInside(entry), nat.remotePortInside(entry));
  }

  created(entry: number): void {
    this.#holds[entry] = NOT_HELD;
    this.#count(entry, 1);
  }

  /** Holds the source of a flow that is not offloaded, unless the flow is over (S1). Returns true if it is held. */
  hold(entry: number): boolean {
    if (this.#kernel === null || !this.#isCarried(entry) || isOver(this.#nat, entry)) return false;
    const [slot, isTentative] = [this.#nat.dipSlot(entry), isEvictable(this.#nat, entry)];
    if (this.#holds[entry] !== NOT_HELD) {
      if (!isTentative) this.#setHold(entry, HELD);
      return true;
    }
    if (this.isOutdated(entry)) return false;
    const flow = this.#flowOf(entry);
    const mayHold = !isTentative || 4 * this.#tentative[slot]! < this.capacityOf(slot); // (S2)
    const isHeld = mayHold && this.#kernel.hold(flow);
    if (isHeld) this.#setHold(entry, isTentative ? TENTATIVE : HELD);
    else this.#kernel.expectAnswers(flow);
    return isHeld;
  }

  isHeld(entry: number): boolean {
    return this.#holds[entry] !== NOT_HELD;
  }

  #setHold(entry: number, hold: number): void {
    const change = Number(hold === TENTATIVE) - Number(this.#holds[entry] === TENTATIVE);
    this.#tentative[this.#nat.dipSlot(entry)]! += change;
    this.#holds[entry] = hold;
  }

  /** Returns `entry`, or ends it and returns `NOT_FOUND` if the kernel has reassigned its source (S2). */
  unlessOutdated(entry: number, nowMs: number): number {
    if (entry === NOT_FOUND || !this.#isCarried(entry) || !isEvictable(this.#nat, entry) || !this.isOutdated(entry))
      return entry;
    this.endFlow(entry, nowMs);
    return NOT_FOUND;
  }

  /** True if the kernel has reassigned the entry's source. Keys added for it would capture another flow's packets. */
  isOutdated(entry: number): boolean {
    if (!this.#isCarried(entry) || this.#holds[entry] !== NOT_HELD) return false;
    return this.#kernel?.isOutdated(this.#flowOf(entry)) === true;
  }

  /** Ends the hold of a newly offloaded flow. `hasSameKeys`: the flow's kernel keys have replaced the hold's. */
  offloaded(entry: number, hasSameKeys: boolean): void {
    if (hasSameKeys) this.#setHold(entry, NOT_HELD);
    else this.#release(entry);
  }

  /** Call this when the entry's state changes. `isGone`: the entry is about to be removed. */
  changed(entry: number, isGone: boolean): void {
    if (isGone) this.#count(entry, -1);
    if (this.#holds[entry] !== NOT_HELD && (isGone || isOver(this.#nat, entry))) this.#release(entry);
  }

  /** True if an answered UDP flow must stay evictable, because it is short and sources are scarce (S3). */
  isShort(entry: number): boolean {
    const nat = this.#nat;
    const slot = nat.dipSlot(entry);
    if (!this.#isCarried(entry) || 2 * this.#datagramFlows[slot]! <= this.capacityOf(slot)) return false;
    const datagrams = nat.history.packets(entry, REMOTE) + nat.history.packets(entry, BACKEND);
    return isEvictable(nat, entry) && datagrams <= SHORT_DATAGRAMS;
  }

  /** See `KernelSources.heldByFormer`. */
  heldByFormer(): readonly OffloadedFlow[] {
    return this.#kernel?.heldByFormer() ?? [];
  }

  tick(nowMs: number): void {
    if (this.#tables.carriers.size === 0) return;
    this.#formerDueMs ??= nowMs + INHERITED_MS;
    if (nowMs < this.#formerDueMs) return;
    this.#formerDueMs = Infinity;
    this.#kernel?.releaseFormer();
  }

  #isCarried(entry: number): boolean {
    return this.#tables.carriers.has(this.#nat.dipSlot(entry));
  }

  #count(entry: number, change: number): void {
    const nat = this.#nat;
    if (nat.protocol(entry) !== PROTOCOL_TCP && this.#isCarried(entry))
      this.#datagramFlows[nat.dipSlot(entry)]! += change;
  }

  #release(entry: number): void {
    if (this.#holds[entry] === NOT_HELD) return;
    this.#kernel?.release(this.#flowOf(entry));
    this.#setHold(entry, NOT_HELD);
  }

  #sourceAt(slot: number, address: number, port: number): FlowSource {
    const index = Math.max(0, this.addressesOf(slot).indexOf(address));
    return { address: this.#tables.addresses.wordsOf(address), port, index };
  }

  #flowOf(entry: number): CarriedFlow {
    return { ...this.#flow.read(this.#nat, entry).words(this.#tables), source: this.sourceOf(entry)! }; // it is carried
  }
}
