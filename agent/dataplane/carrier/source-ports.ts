/**
 * Sources of carried flows (`lib/dataplane/carried-flows.ts`). The kernel chooses most of them, and logs its choice
 * (`agent/kernel/bpf/host-sources.h`). A source must be unique only for one port of one backend, so the inside index of
 * the NAT entries is the table of those in use.
 *
 * (S1) Each open flow has keys in the kernel: as an offloaded flow, or *held*. Otherwise the kernel could give its
 * source to
 *      another client, and would leave the backend's packets to the server's network stack.
 * (S2) Handshakes, closed connections and datagrams without a lasting exchange give way to a new flow. They hold at
 *      most a quarter of the sources. The kernel may give the others away without the log, so it is asked before use.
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
import type { FlowSource } from "../../../lib/dataplane/offloaded-flow.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import { NatFlow } from "../flows/nat-flow.js";
import { HALF_OPEN, type NatState, UDP_ANSWERED, UDP_UNANSWERED } from "../flows/nat-state.js";
import { hasBothFins } from "../flows/tcp-track.js";
import type { HostPacket } from "../host-packet.js";
import type { CarrierPath } from "../health-check-host.js";
import { BACKEND, REMOTE } from "../records/flow-history.js";
import { NO_ADDRESS } from "../tables/addresses.js";
import type { HostTables } from "../tables/tables.js";

/** Number of random tries. With 90 % of the sources held, one flow in 700,000 finds none. */
const TRIES = 128;
/** Time in ms after the start within which the flows of a former process have their entries. */
const INHERITED_MS = 10_000;
/** Number of datagrams up to which a flow is short (S3). A resolver asks for A and AAAA, and may repeat both. */
const SHORT_DATAGRAMS = 8;
/** Values of `#holds`. `TENTATIVE`: the entry gave way when its hold began. */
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
  /** The plan's sources as numbers, by the number of the backend's address. All hold their numbers. */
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

  /** Flows keep their sources, whatever the new plan says. */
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

  /** Numbers of the source addresses for the DIP in `slot`; empty: it is not carried, or cannot be reached. */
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

  /** True for a packet of a carried backend to a port of health checks. */
  isForCheck({ slot, inner }: HostPacket): boolean {
    return this.#tables.carriers.has(slot) && isInRun(checkPortsOf(this.plan.ports), inner.destinationPort);
  }

  // ---- new flows ----

  /** Gives the flow the source that the kernel has logged, and frees that. Returns false if it cannot have it. */
  follow(flow: NatFlow, word: number, nowMs: number): boolean {
    const address = this.addressesOf(flow.slot)[indexOfSource(word)] ?? NO_ADDRESS;
    if (word === 0 || address === NO_ADDRESS) return false;
    flow.setSource(address, portOfSource(word));
    const holder = this.#holderOf(flow);
    // The kernel may have seen the end of a connection that has not reached this process.
    if (holder !== NOT_FOUND) this.endFlow(holder, nowMs);
    return true;
  }

  /** True if the kernel has logged a packet of the entry's flow with another source. */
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

  /** Gives the flow a source, and frees that. Returns false if there is none. */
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

  /** Undefined: the entry is not carried. */
  sourceOf(entry: number): FlowSource | undefined {
    const nat = this.#nat;
    if (!this.#isCarried(entry)) return undefined;
    return this.#sourceAt(nat.dipSlot(entry), nat.remoteInside(entry), nat.remotePortInside(entry));
  }

  created(entry: number): void {
    this.#holds[entry] = NOT_HELD;
    this.#count(entry, 1);
  }

  /** Holds the source of an entry that is no offloaded flow, unless its connection is over (S1). Returns true if so. */
  hold(entry: number): boolean {
    if (this.#kernel === null || !this.#isCarried(entry) || isOver(this.#nat, entry)) return false;
    const [slot, isTentative] = [this.#nat.dipSlot(entry), isEvictable(this.#nat, entry)];
    if (this.#holds[entry] !== NOT_HELD) {
      if (!isTentative) this.#setHold(entry, HELD);
      return true;
    }
    if (this.isOutdated(entry)) return false;
    if (isTentative && 4 * this.#tentative[slot]! >= this.capacityOf(slot)) {
      this.#kernel.expectAnswers(this.#flowOf(entry)); // (S2)
      return false;
    }
    this.#kernel.hold(this.#flowOf(entry));
    this.#setHold(entry, isTentative ? TENTATIVE : HELD);
    return true;
  }

  isHeld(entry: number): boolean {
    return this.#holds[entry] !== NOT_HELD;
  }

  #setHold(entry: number, hold: number): void {
    const change = Number(hold === TENTATIVE) - Number(this.#holds[entry] === TENTATIVE);
    this.#tentative[this.#nat.dipSlot(entry)]! += change;
    this.#holds[entry] = hold;
  }

  /** Returns the entry, which may be `NOT_FOUND`. Ends it instead if the kernel has given its source away (S2). */
  unlessOutdated(entry: number, nowMs: number): number {
    if (entry === NOT_FOUND || !this.#isCarried(entry) || !isEvictable(this.#nat, entry) || !this.isOutdated(entry))
      return entry;
    this.endFlow(entry, nowMs);
    return NOT_FOUND;
  }

  /** True if a late process has not read yet that the entry's flow is over. Its keys would take another's packets. */
  isOutdated(entry: number): boolean {
    if (!this.#isCarried(entry) || this.#holds[entry] !== NOT_HELD) return false;
    return this.#kernel?.isOutdated(this.#flowOf(entry)) === true;
  }

  /** Ends the hold of a new offloaded flow. `hasSameKeys`: its keys have replaced those of the hold. */
  offloaded(entry: number, hasSameKeys: boolean): void {
    if (hasSameKeys) this.#setHold(entry, NOT_HELD);
    else this.#release(entry);
  }

  /** Follows a change of the entry's state. `isGone`: it is about to be removed. */
  changed(entry: number, isGone: boolean): void {
    if (isGone) this.#count(entry, -1);
    if (this.#holds[entry] !== NOT_HELD && (isGone || isOver(this.#nat, entry))) this.#release(entry);
  }

  /** True if a UDP flow must still give way although it is answered (S3). */
  isShort(entry: number): boolean {
    const nat = this.#nat;
    const slot = nat.dipSlot(entry);
    if (!this.#isCarried(entry) || 2 * this.#datagramFlows[slot]! <= this.capacityOf(slot)) return false;
    const datagrams = nat.history.packets(entry, REMOTE) + nat.history.packets(entry, BACKEND);
    return isEvictable(nat, entry) && datagrams <= SHORT_DATAGRAMS;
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
