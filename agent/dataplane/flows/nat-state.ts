/**
 * NAT state of a host: one entry per flow, with an index for each side.
 *
 *     inside   (DIP, remote, DIP port, remote port, protocol, DIP slot)    as in packets from the backend
 *     outside  (remote, VIP, remote port, VIP port, protocol, DIP slot)    as in packets from MUXes
 *
 * Inbound entries come from a rule (VIP:port -> DIP:dipPort), outbound entries from a SNAT port. Both are translated
 * the same way. The DIP's slot is a part of both keys: tenants may have equal addresses, and MUXes may have sent one
 * flow to two DIPs of a host over time. Addresses are numbers for both families (`addresses.ts`).
 *
 * Two states have a short lifetime, after which the flow may still be alive: a datagram that is not answered yet, and
 * a half-closed connection. Such an entry then *lingers* until the idle time of its rule is over.
 *
 * This state is authoritative. The flow table of a MUX is a cache.
 *
 * Invariants
 *  (N1) Every entry is in the outside index. It is also in the inside index unless it is detached. The outside tuple of
 *       a detached entry is still reserved, but packets of the backend start a new flow.
 *  (N2) Two live flows never have the same outside tuple. A TCP port is reused only for another destination, a UDP port
 *       only for another remote address: its filtering is address-dependent (RFC 4787 REQ-8), so any port of the remote
 *       may answer.
 *  (N3) Lingering UDP flows are evicted when the table is three quarters full, so lingering gives a flood no room.
 *  (N4) Closed connections and answered queries are evicted before the table or its inbound share is full, so they
 *       never block a new flow.
 *  (N5) Inbound flows leave an eighth of the table to outbound ones, which cannot do without an entry.
 *  (N6) Ended and single-exchange flows are evicted relative to the table's *present size*: `baseFlows`, or twice the
 *       number of established connections. They therefore do not make the table grow to its capacity.
 */
import { AgedQueues, NO_RECORD } from "../../../lib/dataplane/aged-queues.js";
import { FlowHasher } from "../../../lib/dataplane/flow-hash.js";
import { IdleClasses } from "../../../lib/dataplane/idle-classes.js";
import { HOST_LAYOUT, type NatTimeouts } from "../../../lib/dataplane/layouts.js";
import type { RecordAllocator } from "../../../lib/dataplane/record-allocator.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import type { Addresses } from "../tables/addresses.js";
import type { LocatorTable } from "../tables/locator-table.js";
import { FlowHistory } from "../records/flow-history.js";
import type { NatFlow } from "./nat-flow.js";
import {
  CLOSING,
  ESTABLISHED,
  FLOWS_OVER,
  HALF_OPEN,
  HOLD_OWN,
  HOLD_REMOTE,
  HOLD_RESET,
  IDLE_CLASS_FIRST,
  lifetimesOf,
  LINGERING_DATAGRAMS,
  LINGERING_TCP,
  stateName,
  stateOf,
  UDP_ACTIVE,
  UDP_UNANSWERED,
} from "./nat-queues.js";
import { NOT_FOUND, WordIndex } from "../../../lib/dataplane/word-index.js";

export const INBOUND = 0;
export const OUTBOUND = 1;

/** Value of `#hasPort`: the port belongs to a mapping and is shared. */
const SHARED_PORT = 2;

/** Maximum window scale (RFC 7323 §2.3). */
const WINDOW_SCALE_MAX = 14;

export class NatState {
  readonly queues: AgedQueues;
  readonly records: RecordAllocator;
  /** Size of the table without its growth (N6), and the maximum number of outbound entries. */
  readonly baseFlows: number;
  /** `INBOUND` or `OUTBOUND`. */
  readonly direction: Uint8Array;
  /** Bits of `tcp-track.ts`. */
  readonly tcpFlags: Uint8Array;
  /** Acknowledgement number that covers the FIN of the backend, and of the remote. */
  readonly finInside: Int32Array;
  readonly finOutside: Int32Array;
  /**
   * Last acknowledgement number of the backend and of the remote. The bits of `acks` say which numbers are known,
   * whether another host may have the connection, and whether this host has aborted it (`tcp-track.ts`).
   */
  readonly ackInside: Int32Array;
  readonly ackOutside: Int32Array;
  readonly acks: Uint8Array;
  /** Queue of the entry while its flow is established. */
  readonly idleQueue: Uint8Array;
  readonly history: FlowHistory;
  /** TCP timestamp of the backend's FIN, for RFC 6191. */
  readonly timestamp: Uint32Array;
  /**
   * Outbound: records of the port's range and of its use, see `snat-ports.ts`. A shared port has its mapping as `use`.
   */
  readonly range: Uint32Array;
  readonly use: Uint32Array;
  /** Index of the VIP's traffic counter, or `NO_COUNTER`. */
  readonly counter: Uint32Array;
  readonly #detached: Uint8Array;
  readonly #hasPort: Uint8Array;
  readonly #hasSibling: Uint8Array;
  readonly #staysSilent: Uint8Array;
  readonly #idleClasses = new IdleClasses();
  /** Last receive window of the backend, without its scale, and the scale from its SYN. */
  readonly window: Uint16Array;
  readonly windowScale: Uint8Array;
  readonly #inside: WordIndex;
  readonly #outside: WordIndex;
  /** Outbound UDP flows by remote address and VIP port. Flows with one key belong to one port of a backend (N2). */
  readonly #byRemoteAddress: WordIndex;
  readonly #hasher: FlowHasher;
  readonly #addresses: Addresses;
  #inbound = 0;
  /** Number of entries of other protocols than TCP. */
  #others = 0;

  /** Backend slot by DIP slot (see `PortDips`). Keys of the inside index contain the backend's slot. */
  backendSlots: Int32Array = new Int32Array(0);

  /** `keepsHistory`: flows have a whole history, not only counts of packets. */
  constructor(capacity: number, timeouts: NatTimeouts, hashKey: Uint8Array, addresses: Addresses, keepsHistory = true) {
    this.#addresses = addresses;
    this.baseFlows = Math.min(capacity, HOST_LAYOUT.flows);
    this.queues = new AgedQueues(capacity, lifetimesOf(timeouts), addresses.records.memory);
    const records = (this.records = this.queues.records);
    this.direction = records.column(Uint8Array);
    this.tcpFlags = records.column(Uint8Array);
    this.finInside = records.column(Int32Array);
    this.finOutside = records.column(Int32Array);
    this.ackInside = records.column(Int32Array);
    this.ackOutside = records.column(Int32Array);
    this.acks = records.column(Uint8Array);
    this.idleQueue = records.column(Uint8Array);
    this.history = new FlowHistory(records, keepsHistory);
    this.#hasPort = records.column(Uint8Array);
    this.#hasSibling = records.column(Uint8Array);
    this.#staysSilent = records.column(Uint8Array);
    this.timestamp = records.column(Uint32Array);
    this.range = records.column(Uint32Array);
    this.use = records.column(Uint32Array);
    this.counter = records.column(Uint32Array);
    this.#detached = records.column(Uint8Array);
    this.window = records.column(Uint16Array);
    this.windowScale = records.column(Uint8Array);
    this.#byRemoteAddress = new WordIndex(records);
    this.#inside = new WordIndex(records);
    this.#outside = new WordIndex(records);
    this.#hasher = new FlowHasher(hashKey);
  }

  get size(): number {
    return this.queues.size;
  }

  /** Number of entries without half-open and unanswered ones, so a flood of unanswered packets cannot raise it. */
  get realFlows(): number {
    const { sizes } = this.queues;
    return this.size - sizes[HALF_OPEN]! - sizes[UDP_UNANSWERED]!;
  }

  get capacity(): number {
    return this.records.capacity;
  }

  /** Exclusive upper bound of the indexes of live entries. */
  get end(): number {
    return this.records.end;
  }

  /** Number of `realFlows` that cannot be evicted. */
  get openFlows(): number {
    const { sizes } = this.queues;
    let open = this.realFlows;
    for (const queue of FLOWS_OVER) open -= sizes[queue]!;
    for (let queue = LINGERING_DATAGRAMS; queue < LINGERING_TCP; queue++) open -= sizes[queue]!;
    return open;
  }

  get outboundFlows(): number {
    return this.size - this.#inbound;
  }

  /** Maximum number of inbound entries (N5). */
  get inboundMax(): number {
    return this.capacity - (this.capacity >>> 3);
  }

  get hasInboundRoom(): boolean {
    return this.#inbound < this.inboundMax;
  }

  get isCrowded(): boolean {
    return 4 * this.size > 3 * this.#presentSize;
  }

  /** True if new outbound flows are about to get no entry. */
  get isNearlyFull(): boolean {
    return 16 * this.size > 15 * this.capacity || 16 * this.outboundFlows > 15 * this.baseFlows;
  }

  /** Table size that the eviction thresholds refer to (N6). */
  get #presentSize(): number {
    const { sizes } = this.queues;
    const brief = sizes[HALF_OPEN]! + sizes[HOLD_OWN]! + sizes[HOLD_REMOTE]! + sizes[HOLD_RESET]!;
    return Math.min(this.capacity, Math.max(this.baseFlows, 2 * (this.size - this.#others - brief)));
  }

  findInside(dip: number, remote: number, dipPort: number, remotePort: number, protocol: number, slot: number): number {
    const ports = (dipPort << 16) | remotePort;
    const hash = this.#hasher.ipv4(dip, remote, ports, protocol, 0);
    return this.#inside.find(hash, dip, remote, ports, this.#insideWord(protocol, slot));
  }

  findOutside(
    remote: number,
    vip: number,
    remotePort: number,
    vipPort: number,
    protocol: number,
    slot: number,
  ): number {
    const ports = (remotePort << 16) | vipPort;
    const hash = this.#hasher.ipv4(remote, vip, ports, protocol, 0);
    return this.#outside.find(hash, remote, vip, ports, (protocol << 24) | slot);
  }

  /** As `findOutside`, among all DIPs that have the locator of the one in `slot`. */
  findAtLocator(
    remote: number,
    vip: number,
    remotePort: number,
    vipPort: number,
    protocol: number,
    slot: number,
    locators: LocatorTable,
  ): number {
    const ports = (remotePort << 16) | vipPort;
    const hash = this.#hasher.ipv4(remote, vip, ports, protocol, 0);
    let entry = NOT_FOUND;
    do entry = this.#outside.findNext(hash, remote, vip, ports, entry);
    while (entry !== NOT_FOUND && (this.protocol(entry) !== protocol || !locators.isSame(slot, this.dipSlot(entry))));
    return entry;
  }

  /**
   * Outbound UDP flow to this remote address, whatever its port, that leaves from this port of the VIP; or `NOT_FOUND`.
   */
  findByRemoteAddress(remote: number, vip: number, vipPort: number, slot: number): number {
    const hash = this.#hasher.ipv4(remote, vip, vipPort, PROTOCOL_UDP, 0);
    return this.#byRemoteAddress.find(hash, remote, vip, vipPort, slot);
  }

  /** Flow to the same remote that uses the VIP's port (N2), or `NOT_FOUND`. */
  holderOfPort({ remote, vip, remotePort, protocol, slot }: NatFlow, port: number): number {
    return protocol === PROTOCOL_UDP
      ? this.findByRemoteAddress(remote, vip, port, slot)
      : this.findOutside(remote, vip, remotePort, port, protocol, slot);
  }

  /** New entry, or `NOT_FOUND` if the table is full. The caller has checked that neither index has the flow. */
  create(flow: NatFlow, direction: number, queue: number, nowMs: number): number {
    const hasRoom = direction === INBOUND || this.outboundFlows < this.baseFlows;
    const entry = hasRoom ? this.queues.add(queue, nowMs) : NO_RECORD;
    if (entry === NO_RECORD) return NOT_FOUND;
    const { slot, protocol, dip, dipPort, remote, remotePort, remoteInside, remotePortInside, vip, vipPort } = flow;
    this.#addresses.keep(remoteInside);
    this.#addresses.keep(dip);
    this.#addresses.keep(remote);
    this.#addresses.keep(vip);
    this.direction[entry] = direction;
    if (direction === INBOUND) this.#inbound++;
    if (protocol !== PROTOCOL_TCP) this.#others++;
    this.tcpFlags[entry] = 0;
    this.timestamp[entry] = 0;
    this.#detached[entry] = 0;
    this.acks[entry] = 0;
    this.windowScale[entry] = WINDOW_SCALE_MAX; // until the backend's SYN gives the real scale
    this.history.begin(entry, nowMs);
    this.#hasPort[entry] = 0;
    this.#hasSibling[entry] = 0;
    this.#staysSilent[entry] = 0;
    this.idleQueue[entry] = protocol === PROTOCOL_TCP ? ESTABLISHED : UDP_ACTIVE;
    const word = (protocol << 24) | slot;
    const insidePorts = (dipPort << 16) | remotePortInside;
    const insideHash = this.#hasher.ipv4(dip, remoteInside, insidePorts, protocol, 0);
    this.#inside.insert(entry, insideHash, dip, remoteInside, insidePorts, this.#insideWord(protocol, slot));
    const outsidePorts = (remotePort << 16) | vipPort;
    const outsideHash = this.#hasher.ipv4(remote, vip, outsidePorts, protocol, 0);
    this.#outside.insert(entry, outsideHash, remote, vip, outsidePorts, word);
    if (this.#isOutboundUdp(entry)) {
      const hash = this.#hasher.ipv4(remote, vip, vipPort, PROTOCOL_UDP, 0);
      const sibling = this.#byRemoteAddress.find(hash, remote, vip, vipPort, slot);
      if (sibling !== NOT_FOUND) this.#hasSibling[entry] = this.#hasSibling[sibling] = 1;
      this.#byRemoteAddress.insert(entry, hash, remote, vip, vipPort, slot);
    }
    return entry;
  }

  #isOutboundUdp(entry: number): boolean {
    return this.direction[entry] === OUTBOUND && this.protocol(entry) === PROTOCOL_UDP;
  }

  /** Assigns a SNAT port to the entry. Arguments are the results of `SnatPorts.allocate`. */
  takePort(entry: number, range: number, use: number): void {
    this.range[entry] = range;
    this.use[entry] = use;
    this.#hasPort[entry] = 1;
  }

  /** Assigns the port of a mapping, which other entries share (`endpoint-mappings.ts`). */
  takeMapping(entry: number, range: number, mapping: number): void {
    this.range[entry] = range;
    this.use[entry] = mapping;
    this.#hasPort[entry] = SHARED_PORT;
  }

  sharesPort(entry: number): boolean {
    return this.#hasPort[entry] === SHARED_PORT;
  }

  /** True if a UDP flow with another port of the same remote has or had the entry's VIP port, too. */
  hasSibling(entry: number): boolean {
    return this.#hasSibling[entry] === 1;
  }

  hasPort(entry: number): boolean {
    return this.#hasPort[entry] !== 0;
  }

  /** Sets the idle timeout of the established flow; undefined: default. Call it before the first `track`. */
  setIdle(entry: number, idleMs: number | undefined, resets: boolean): void {
    this.#staysSilent[entry] = resets ? 0 : 1;
    if (idleMs !== undefined) this.idleQueue[entry] = this.#idleQueueOf(idleMs);
  }

  resetsWhenIdle(entry: number): boolean {
    return this.#staysSilent[entry] === 0;
  }

  stateName(entry: number): string {
    return stateName(this.queues.queueOf[entry]!, this.protocol(entry));
  }

  /** State of the entry: its queue or, if the entry lingers, its former queue. */
  state(entry: number): number {
    return stateOf(this.queues.queueOf[entry]!);
  }

  lingers(entry: number): boolean {
    return this.queues.queueOf[entry]! >= LINGERING_DATAGRAMS;
  }

  /** Lets the entry stay until its idle time has passed since `sinceMs`. */
  linger(entry: number, sinceMs: number): void {
    const distance = this.protocol(entry) === PROTOCOL_TCP ? LINGERING_TCP : LINGERING_DATAGRAMS;
    this.queues.move(entry, this.idleQueue[entry]! + distance, sinceMs);
  }

  /** Restarts the timeout of a connection that has had a FIN: the closing time, or its idle time if shorter. */
  keepClosing(entry: number, nowMs: number): void {
    const { queues } = this;
    const isShorter = queues.lifetimesMs[this.idleQueue[entry]!]! < queues.lifetimesMs[CLOSING]!;
    if (isShorter) this.linger(entry, nowMs);
    else if (queues.queueOf[entry] === CLOSING) queues.touch(entry, nowMs);
    else queues.move(entry, CLOSING, nowMs);
  }

  #idleQueueOf(idleMs: number): number {
    const { lifetimesMs } = this.queues;
    const idleClass = this.#idleClasses.classOf(idleMs);
    const queue = IDLE_CLASS_FIRST + idleClass;
    const timeMs = this.#idleClasses.timeMs(idleClass);
    lifetimesMs[queue] = timeMs;
    lifetimesMs[queue + LINGERING_DATAGRAMS] = timeMs;
    lifetimesMs[queue + LINGERING_TCP] = timeMs;
    return queue;
  }

  /** Removes the entry from the inside index (N1). */
  detach(entry: number): void {
    if (this.#detached[entry] === 1) return;
    this.#inside.remove(entry);
    this.#detached[entry] = 1;
  }

  isDetached(entry: number): boolean {
    return this.#detached[entry] === 1;
  }

  /** Entry that has this entry's inside tuple: itself, another one, or `NOT_FOUND`. */
  holderOfInside(entry: number): number {
    return this.findInside(
      this.dip(entry),
      this.remoteInside(entry),
      this.dipPort(entry),
      this.remotePortInside(entry),
      this.protocol(entry),
      this.dipSlot(entry),
    );
  }

  /** Puts a detached entry back into the inside index. No other entry may have its inside tuple. */
  attach(entry: number): void {
    const [dip, remote] = [this.dip(entry), this.remoteInside(entry)];
    const ports = (this.dipPort(entry) << 16) | this.remotePortInside(entry);
    const protocol = this.protocol(entry);
    const hash = this.#hasher.ipv4(dip, remote, ports, protocol, 0);
    this.#inside.insert(entry, hash, dip, remote, ports, this.#insideWord(protocol, this.dipSlot(entry)));
    this.#detached[entry] = 0;
  }

  /** Removes the entry. The caller releases its SNAT port. */
  remove(entry: number): void {
    this.detach(entry);
    if (this.direction[entry] === INBOUND) this.#inbound--;
    if (this.protocol(entry) !== PROTOCOL_TCP) this.#others--;
    if (this.#isOutboundUdp(entry)) this.#byRemoteAddress.remove(entry);
    this.#outside.remove(entry);
    this.#addresses.release(this.remoteInside(entry));
    this.#addresses.release(this.dip(entry));
    this.#addresses.release(this.remote(entry));
    this.#addresses.release(this.vip(entry));
    this.queues.free(entry);
  }

  /** Entry that is past its lifetime or must be evicted, or `NOT_FOUND`. */
  nextExpired(nowMs: number): number {
    const { queues } = this;
    const { isCrowded } = this; // (N3)
    for (let queue = HALF_OPEN; queue < IDLE_CLASS_FIRST + this.#idleClasses.count; queue++) {
      const datagrams = queue + LINGERING_DATAGRAMS;
      let entry = queues.expired(queue, nowMs);
      if (entry === NO_RECORD) entry = queues.expired(queue + LINGERING_TCP, nowMs);
      if (entry === NO_RECORD) entry = isCrowded ? queues.oldest(datagrams) : queues.expired(datagrams, nowMs);
      if (entry !== NO_RECORD) return entry;
    }
    const [size, outbound] = [this.#presentSize, this.outboundFlows];
    if (8 * this.size <= 7 * size && 16 * this.#inbound <= 13 * size && 8 * outbound <= 7 * this.baseFlows)
      return NOT_FOUND;
    for (const queue of FLOWS_OVER) if (queues.sizes[queue]! > 0) return queues.oldest(queue); // (N4)
    return NOT_FOUND;
  }

  isLive(entry: number): boolean {
    return !this.queues.isFree(entry);
  }

  /** The connection is over, and only its outside tuple is still reserved. */
  isClosed(entry: number): boolean {
    const queue = this.queues.queueOf[entry]!;
    return queue >= HOLD_OWN && queue <= HOLD_RESET;
  }

  dip(entry: number): number {
    return this.#inside.keys[entry * 4]!;
  }

  dipPort(entry: number): number {
    return this.#inside.keys[entry * 4 + 2]! >>> 16;
  }

  remote(entry: number): number {
    return this.#outside.keys[entry * 4]!;
  }

  remotePort(entry: number): number {
    return this.#outside.keys[entry * 4 + 2]! >>> 16;
  }

  /** See `NatFlow.remoteInside`. */
  remoteInside(entry: number): number {
    return this.#inside.keys[entry * 4 + 1]!;
  }

  /** See `NatFlow.remotePortInside`. */
  remotePortInside(entry: number): number {
    return this.#inside.keys[entry * 4 + 2]! & 0xffff;
  }

  vip(entry: number): number {
    return this.#outside.keys[entry * 4 + 1]!;
  }

  vipPort(entry: number): number {
    return this.#outside.keys[entry * 4 + 2]! & 0xffff;
  }

  protocol(entry: number): number {
    return this.#outside.keys[entry * 4 + 3]! >>> 24;
  }

  #insideWord(protocol: number, slot: number): number {
    return (protocol << 24) | (this.backendSlots[slot] ?? slot);
  }

  dipSlot(entry: number): number {
    return this.#outside.keys[entry * 4 + 3]! & 0xff_ffff;
  }
}
