/**
 * The MUX's flow table: five-tuple -> pool member. It keeps a flow on its DIP when the pool changes. The table is a
 * cache: any entry may be missing. The pool's Maglev table then selects the DIP, as on every other MUX (Ananta §3.3.3).
 *
 *     first packet  -> untrusted   short lifetime, own quota
 *     no second one -> lingering   datagrams only: lifetime of the rule, unless a new flow needs the room
 *     second packet -> trusted     lifetime of the rule, another quota          (a SYN never counts as second packet)
 *
 * Lingering flows count as untrusted. A flood therefore fills only the quota of untrusted flows, and a slow client of
 * UDP still becomes trusted.
 *
 * When a quota is full, new flows get no entry and use the Maglev table only. The VIP stays reachable, but such flows
 * may move to another DIP when the pool changes.
 *
 * An entry names its member by slot and generation in the member table. Incrementing a member's generation makes all
 * its flows stale at once, without a scan.
 *
 * The kernel's program reads the table (`flow-index.ts`), and stores the time of each flow's last packet in its entry.
 * The table reads that time for every entry periodically, and before the entry expires, because the pipeline does not
 * see these packets. In the kernel's memory the table has only as much room as `resize` gives it.
 *
 * Times are milliseconds modulo 2^32, signed, and ages are differences. All numbers are signed 32-bit words, so that
 * none is allocated on the heap.
 */
import { TOUCH_MS } from "../../lib/dataplane/aged-queues.js";
import { IdleClasses } from "../../lib/dataplane/idle-classes.js";
import { flowBucketsFor, type MuxLayout, type MuxTimeouts } from "../../lib/dataplane/layouts.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { createPacketHeader, type PacketHeader } from "../../lib/packet/header.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { FlowIndex } from "./flow-index.js";
import { FlowQueues, isTrusted, LINGERING, NIL, QUEUES, TRUSTED, UNTRUSTED } from "./flow-queues.js";
import {
  CLASS_BITS,
  CLASS_SHIFT,
  GENERATION,
  HASH,
  MEMBER,
  MEMBER_BITS,
  NEXT,
  PACKETS,
  PORTS,
  PROTOCOL,
  QUEUE,
  RECORD_SHIFT,
  SEEN,
  SEEN_BY_KERNEL,
  SOURCE0,
  SOURCE1,
  SOURCE2,
  SOURCE3,
  VIP,
} from "./flow-record.js";
import type { KernelTables } from "./kernel-tables.js";

export { TRUSTED, UNTRUSTED };

// Marks of a TCP flow, see `handshakes.ts`.
/** The client has sent a FIN or a RST. */
export const CLOSED = 1 << 28;
/** A SYN with the flow's ports has gone to another member. */
export const HAS_SUCCESSOR = 1 << 29;
/** The pipeline need not hear of the flow's packets, except for its end. */
export const HANDED_OVER = 1 << 30;
/** Stands for the protocol in the key of a successor, which has the addresses and ports of an open connection. */
const SUCCESSOR_PROTOCOL = 0x100 | PROTOCOL_TCP;

/**
 * Maximum number of entries that one `expire` examines, so that a tick takes at most 1 to 2 ms. Insertion reclaims
 * entries, too.
 */
const EXPIRE_MAX = 8_192;

/**
 * Number of calls of `expire` in which all entries are compared with the kernel's times: 5 s, far below the idle times
 * of flows.
 */
const REFRESH_CALLS = 50;

const FREE = -1;

/** Share of untrusted flows in a table that is smaller than its layout. */
const UNTRUSTED_PART = 1 / 4;

export class FlowTable {
  /** Number of entries at the table's largest size. */
  readonly capacity: number;
  size = 0;
  /** Number of new flows that got no entry because their quota was full. */
  refusedCount = 0;
  /** Gives an entry to a flow of datagrams that only the kernel has. Returns it, or `NOT_FOUND`. */
  adopt: ((hash: number, header: PacketHeader, vipId: number, ports: number) => number) | null = null;
  readonly index: FlowIndex;
  readonly #words: Int32Array;
  /** Sequence number of each flow's SYN, and its state of FastPath. Few packets need them. */
  #openings = new Int32Array();
  /** Holds the address of a successor for `#settle`. */
  readonly #header = createPacketHeader();
  #redirected = new Int32Array();
  readonly #largest: readonly [untrusted: number, trusted: number];
  #quotas: readonly [untrusted: number, trusted: number];
  readonly #lifetimesMs: Int32Array;
  readonly #classes = new IdleClasses();
  readonly #queues: FlowQueues;
  #freeHead = NIL;
  /** Records from this one on have never been used, and their memory has not been touched. */
  #fresh = 0;
  readonly #kernel: KernelTables | null;
  #refreshAt = 0;

  /** `kernel` is null if the kernel forwards nothing by itself. */
  constructor(
    layout: Pick<MuxLayout, "trustedFlows" | "untrustedFlows">,
    timeouts: MuxTimeouts,
    kernel: KernelTables | null = null,
  ) {
    this.#kernel = kernel;
    this.capacity = layout.trustedFlows + layout.untrustedFlows;
    this.#quotas = this.#largest = [layout.untrustedFlows, layout.trustedFlows];
    const [arrays, room] = [kernel?.memory.arrays, kernel?.memory.sizes.flows ?? this.capacity];
    this.#words = arrays ? new Int32Array(arrays.flow_records) : new Int32Array(room << RECORD_SHIFT);
    const buckets = arrays ? new Int32Array(arrays.flow_buckets) : new Int32Array(flowBucketsFor(room));
    this.index = new FlowIndex(this.#words, buckets, flowBucketsFor(room), () => kernel?.countMove());
    this.#queues = new FlowQueues(this.#words);
    this.#setRoom(room);
    this.#lifetimesMs = kernel?.lifetimesMs ?? new Int32Array(QUEUES);
    this.#lifetimesMs[UNTRUSTED] = timeouts.untrustedMs;
    this.idleClass(timeouts.trustedMs); // the first class is `TRUSTED`
  }

  /** Returns the number of entries that `sizeOf` may reach at the present size. */
  quotaOf(queue: typeof UNTRUSTED | typeof TRUSTED): number {
    return this.#quotas[queue];
  }

  /** Returns the number of untrusted entries for `UNTRUSTED`, and of all trusted ones for `TRUSTED`. */
  sizeOf(queue: number): number {
    return queue === UNTRUSTED ? this.size - this.#queues.trustedSize : this.#queues.trustedSize;
  }

  /** Returns the class of an idle time, for `insert`; 0 ms is the default idle time. Not for the packet path. */
  idleClass(idleMs: number): number {
    if (idleMs === 0) return TRUSTED;
    const idleClass = this.#classes.classOf(idleMs);
    const queue = TRUSTED + idleClass;
    this.#lifetimesMs[queue] = this.#classes.timeMs(idleClass);
    this.#lifetimesMs[queue + LINGERING] = this.#classes.timeMs(idleClass);
    return queue;
  }

  /**
   * Returns the entry of this flow, or `NOT_FOUND`. `header` has the client's address. `ports` has the source port in
   * its high half and the destination port in its low half. `hash` is the flow hash. An expired entry is valid until
   * `expire` has removed it.
   */
  find(hash: number, header: PacketHeader, vipId: number, ports: number, protocol: number): number {
    const entry = this.index.find(header, vipId, ports, protocol);
    if (entry !== NOT_FOUND || protocol !== PROTOCOL_UDP || this.adopt === null) return entry;
    return this.adopt(hash, header, vipId, ports);
  }

  /** Adds an untrusted entry for a flow that has none, and returns it. `NOT_FOUND`: the quota is full. */
  insert(
    hash: number,
    header: PacketHeader,
    vipId: number,
    ports: number,
    protocol: number,
    member: number,
    generation: number,
    idleClass: number,
    nowMs: number,
  ): number {
    const orphan = protocol === PROTOCOL_TCP ? this.index.find(header, vipId, ports, SUCCESSOR_PROTOCOL) : NOT_FOUND;
    if (orphan !== NOT_FOUND) this.remove(orphan);
    if (!this.#hasUntrustedRoom(nowMs)) {
      this.refusedCount++;
      return NOT_FOUND;
    }
    const words = this.#words;
    let entry = this.#freeHead;
    if (entry !== NIL) this.#freeHead = words[(entry << RECORD_SHIFT) + NEXT]!;
    else entry = this.#fresh++;
    const at = entry << RECORD_SHIFT;
    words[at + SOURCE0] = header.source0;
    words[at + SOURCE1] = header.source1;
    words[at + SOURCE2] = header.source2;
    words[at + SOURCE3] = header.source3;
    words[at + PORTS] = ports;
    words[at + PROTOCOL] = protocol;
    words[at + VIP] = vipId;
    words[at + HASH] = hash;
    words[at + MEMBER] = member | (idleClass << CLASS_SHIFT);
    words[at + GENERATION] = generation;
    words[at + PACKETS] = 0;
    this.#redirected[entry] = 0;
    this.#openings[entry] = 0;
    this.index.add(entry);
    this.size++;
    this.#queues.link(entry, UNTRUSTED, nowMs);
    return entry;
  }

  member(entry: number): number {
    return this.#words[(entry << RECORD_SHIFT) + MEMBER]! & MEMBER_BITS;
  }

  /** `mark`: `CLOSED`, `HAS_SUCCESSOR` or `HANDED_OVER`. */
  has(entry: number, mark: number): boolean {
    return (this.#words[(entry << RECORD_SHIFT) + MEMBER]! & mark) !== 0;
  }

  mark(entry: number, mark: number): void {
    this.#words[(entry << RECORD_SHIFT) + MEMBER]! |= mark;
  }

  /** Leaves the further packets of a flow to the kernel's program, unless they may still change its entry. */
  handOver(entry: number, nowMs: number): void {
    if (!this.isTrusted(entry) || this.has(entry, HAS_SUCCESSOR | HANDED_OVER)) return;
    this.#words[(entry << RECORD_SHIFT) + SEEN_BY_KERNEL] = nowMs;
    this.mark(entry, HANDED_OVER);
  }

  /** The entry's time is then that of the last `#refresh`, at most a few seconds before its last packet. */
  takeBack(entry: number): void {
    this.#words[(entry << RECORD_SHIFT) + MEMBER]! &= ~HANDED_OVER;
  }

  /** Returns the sequence number of the flow's SYN; 0: unknown. */
  opening(entry: number): number {
    return this.#openings[entry]!;
  }

  /** Notes the sequence number of a SYN. The flow is not closed from then on. */
  setOpening(entry: number, sequence: number): void {
    this.#openings[entry] = sequence;
    this.#words[(entry << RECORD_SHIFT) + MEMBER]! &= ~CLOSED;
  }

  /** As `insert`, for the successor of a TCP flow. The kernel passes the flow's next packets to the pipeline. */
  insertSuccessor(entry: number, header: PacketHeader, member: number, generation: number, nowMs: number): number {
    const words = this.#words;
    const at = entry << RECORD_SHIFT;
    this.mark(entry, HAS_SUCCESSOR);
    const hash = words[at + HASH]!;
    const ports = words[at + PORTS]!;
    return this.insert(hash, header, words[at + VIP]!, ports, SUCCESSOR_PROTOCOL, member, generation, TRUSTED, nowMs);
  }

  /**
   * Returns the successor of a TCP flow, or `NOT_FOUND`. Without one, the flow loses its mark. The kernel's program
   * leaves a successor behind when it moves the entry itself. The entry then takes over the number of its SYN.
   */
  successorOf(entry: number, header: PacketHeader): number {
    const words = this.#words;
    const at = entry << RECORD_SHIFT;
    const successor = this.find(words[at + HASH]!, header, words[at + VIP]!, words[at + PORTS]!, SUCCESSOR_PROTOCOL);
    if (successor === NOT_FOUND) words[at + MEMBER]! &= ~HAS_SUCCESSOR;
    if (successor === NOT_FOUND || this.has(entry, HAS_SUCCESSOR)) return successor;
    const wasMoved = this.has(entry, HANDED_OVER) && this.member(entry) === this.member(successor);
    if (wasMoved) this.#openings[entry] = this.opening(successor);
    this.remove(successor);
    return NOT_FOUND;
  }

  dropSuccessor(entry: number, header: PacketHeader): void {
    const successor = this.successorOf(entry, header);
    if (successor === NOT_FOUND) return;
    this.remove(successor);
    this.#words[(entry << RECORD_SHIFT) + MEMBER]! &= ~HAS_SUCCESSOR;
  }

  /** Counts a forwarded packet of the flow. */
  count(entry: number): void {
    this.#words[(entry << RECORD_SHIFT) + PACKETS]!++;
  }

  /** Number of packets of the flow that the pipeline has forwarded. */
  packets(entry: number): number {
    return this.#words[(entry << RECORD_SHIFT) + PACKETS]! >>> 0;
  }

  generation(entry: number): number {
    return this.#words[(entry << RECORD_SHIFT) + GENERATION]!;
  }

  /** Returns the flow's state of FastPath; 0 for a new flow. */
  redirectedAt(entry: number): number {
    return this.#redirected[entry]!;
  }

  setRedirectedAt(entry: number, value: number): void {
    this.#redirected[entry] = value;
  }

  /** Records a further packet of the flow that is not a SYN. The flow becomes trusted if that quota has room. */
  confirm(entry: number, nowMs: number): void {
    const at = entry << RECORD_SHIFT;
    const words = this.#words;
    const queue = words[at + QUEUE]!;
    if (!isTrusted(queue) && this.#hasTrustedRoom(nowMs)) this.#queues.move(entry, this.#classOf(entry), nowMs);
    else if (((nowMs - words[at + SEEN]!) | 0) >= TOUCH_MS) this.#touch(entry, nowMs);
  }

  /** Assigns the flow to another member, and makes it untrusted. If that quota is full, the entry is removed. */
  restart(entry: number, member: number, generation: number, nowMs: number): void {
    this.#kernel?.young.forget(this.index.placeOfRecord(entry));
    const at = entry << RECORD_SHIFT;
    if (this.isTrusted(entry) && !this.#hasUntrustedRoom(nowMs)) {
      this.remove(entry);
      return;
    }
    this.#words[at + MEMBER] = member | (this.#classOf(entry) << CLASS_SHIFT);
    this.#words[at + GENERATION] = generation;
    this.#words[at + PACKETS] = 0;
    this.#redirected[entry] = 0;
    this.#queues.move(entry, UNTRUSTED, nowMs);
  }

  /** Removes the entry of a flow that goes on, so that its next packet selects a member again. */
  release(entry: number): void {
    this.#kernel?.young.forget(this.index.placeOfRecord(entry));
    this.remove(entry);
  }

  remove(entry: number): void {
    this.index.remove(entry);
    this.#queues.unlink(entry);
    this.#free(entry);
    this.size--;
  }

  #free(entry: number): void {
    this.#words[(entry << RECORD_SHIFT) + QUEUE] = FREE;
    this.#words[(entry << RECORD_SHIFT) + NEXT] = this.#freeHead;
    this.#freeHead = entry;
  }

  /** Removes all entries, and sets the site's key of the flow hash. */
  clear(key: Uint8Array): void {
    if (this.#fresh > 0) this.index.clear();
    this.index.setKey(key);
    this.#queues.clear();
    this.#freeHead = NIL;
    this.#fresh = 0;
    this.size = 0;
  }

  /**
   * Gives the table room for this many entries, at least twice its trusted ones. `remap` replaces its memory by a copy
   * that the kernel's program does not read yet. In a smaller table, entries get other numbers.
   */
  resize(room: number, remap: () => void): void {
    const isSame = room === this.#openings.length;
    if (room < this.#fresh) this.#compact(room);
    remap();
    if (isSame) return;
    this.#setRoom(room);
    this.index.clear(flowBucketsFor(room));
    for (let entry = 0; entry < this.#fresh; entry++) if (this.isLive(entry)) this.index.add(entry);
  }

  /** Returns the quotas of a table with room for this many entries. */
  quotasIn(room: number): readonly [untrusted: number, trusted: number] {
    const untrusted = Math.min(this.#largest[UNTRUSTED], room * UNTRUSTED_PART);
    const trusted = Math.min(this.#largest[TRUSTED], room - untrusted);
    return room === this.capacity ? this.#largest : [untrusted, trusted];
  }

  #setRoom(room: number): void {
    this.#quotas = this.quotasIn(room);
    const resized = (words: Int32Array): Int32Array<ArrayBuffer> => {
      const copy = new Int32Array(room);
      copy.set(words.subarray(0, this.#fresh));
      return copy;
    };
    [this.#openings, this.#redirected] = [resized(this.#openings), resized(this.#redirected)];
  }

  /** Moves all entries below `end`. Untrusted ones go if they exceed their new quota. */
  #compact(end: number): void {
    if (this.sizeOf(UNTRUSTED) > end * UNTRUSTED_PART)
      for (let entry = 0; entry < this.#fresh; entry++)
        if (this.isLive(entry) && !this.isTrusted(entry)) this.remove(entry);
    let copy = 0;
    for (let entry = end; entry < this.#fresh; entry++) {
      if (!this.isLive(entry)) continue;
      while (this.isLive(copy)) copy++;
      this.#words.copyWithin(copy << RECORD_SHIFT, entry << RECORD_SHIFT, (entry + 1) << RECORD_SHIFT);
      this.#openings[copy] = this.#openings[entry]!;
      this.#redirected[copy] = this.#redirected[entry]!;
      this.#queues.relink(copy);
      this.index.replace(entry, copy);
    }
    this.#fresh = end;
    this.#freeHead = NIL;
    for (let entry = end - 1; entry >= 0; entry--) if (!this.isLive(entry)) this.#free(entry);
  }

  /** Removes expired entries, a limited number per call. */
  expire(nowMs: number): void {
    this.#refresh(nowMs);
    let budget = EXPIRE_MAX;
    for (let queue = 0; queue < QUEUES; queue++) {
      for (; budget > 0 && this.#expireOldest(queue, nowMs); budget--);
    }
  }

  /** End of the records that have ever been used. Listings stop here. */
  get end(): number {
    return this.#fresh;
  }

  isLive(entry: number): boolean {
    return entry < this.#fresh && this.#words[(entry << RECORD_SHIFT) + QUEUE] !== FREE;
  }

  isTrusted(entry: number): boolean {
    return isTrusted(this.#words[(entry << RECORD_SHIFT) + QUEUE]!);
  }

  idleMs(entry: number, nowMs: number): number {
    const at = entry << RECORD_SHIFT;
    const idle = (nowMs - this.#words[at + SEEN]!) | 0;
    return this.has(entry, HANDED_OVER) ? Math.min(idle, (nowMs - this.#seenByKernel(at)) | 0) : idle;
  }

  vipId(entry: number): number {
    return this.#words[(entry << RECORD_SHIFT) + VIP]!;
  }

  protocol(entry: number): number {
    return this.#words[(entry << RECORD_SHIFT) + PROTOCOL]! & 0xff;
  }

  /** Returns a live entry's key in readable form. */
  key(entry: number): {
    source: readonly [number, number, number, number];
    ports: number;
    protocol: number;
    vipId: number;
  } {
    const at = entry << RECORD_SHIFT;
    const word = (which: number): number => this.#words[at + which]!;
    const source = [word(SOURCE0), word(SOURCE1), word(SOURCE2), word(SOURCE3)] as const;
    return { source, ports: word(PORTS), protocol: this.protocol(entry), vipId: word(VIP) };
  }

  /**
   * Returns true if the quota has room. Removes an entry that has expired or lingers for that. A few hundred flows a
   * second fill the quota of a small table, so there the oldest one gives way.
   */
  #hasUntrustedRoom(nowMs: number): boolean {
    const quota = this.#quotas[UNTRUSTED];
    if (this.sizeOf(UNTRUSTED) >= quota) this.#expireOldest(UNTRUSTED, nowMs);
    if (this.sizeOf(UNTRUSTED) < quota) return true;
    for (let idleClass = 0; idleClass < this.#classes.count; idleClass++) {
      const entry = this.#queues.oldest(TRUSTED + LINGERING + idleClass);
      if (entry === NIL) continue;
      this.remove(entry);
      return true;
    }
    if (quota === this.#largest[UNTRUSTED]) return false;
    this.remove(this.#queues.oldest(UNTRUSTED));
    return true;
  }

  /** Returns true if the quota has room. Removes an entry that has expired for that. */
  #hasTrustedRoom(nowMs: number): boolean {
    if (this.#queues.trustedSize < this.#quotas[TRUSTED]) return true;
    for (let idleClass = 0; idleClass < this.#classes.count; idleClass++)
      if (this.#expireOldest(TRUSTED + idleClass, nowMs)) return true;
    return false;
  }

  /** Returns true if the oldest entry has left the queue. */
  #expireOldest(queue: number, nowMs: number): boolean {
    const entry = this.#queues.oldest(queue);
    if (entry === NIL) return false;
    const lifetimeMs = this.#lifetimesMs[queue]!;
    const seenMs = this.#words[(entry << RECORD_SHIFT) + SEEN]!;
    if (((nowMs - seenMs) | 0) < lifetimeMs) return false;
    const leftMs = lifetimeMs - this.idleMs(entry, nowMs);
    if (leftMs > 0) {
      if (leftMs >= TOUCH_MS) this.#touch(entry, nowMs);
      return false; // the next call examines another entry
    }
    if (this.#words[(entry << RECORD_SHIFT) + PROTOCOL] === SUCCESSOR_PROTOCOL) this.#settle(entry);
    if (!this.isLive(entry)) return true;
    const lingers = queue === UNTRUSTED && this.protocol(entry) !== PROTOCOL_TCP;
    if (lingers) this.#queues.move(entry, this.#classOf(entry) + LINGERING, seenMs);
    else this.remove(entry);
    return true;
  }

  /** Lets the flow of a successor take it over, if the kernel has left it behind. */
  #settle(successor: number): void {
    const { source, ports, vipId } = this.key(successor);
    const header = this.#header;
    [header.source0, header.source1, header.source2, header.source3] = source;
    const entry = this.index.find(header, vipId, ports, PROTOCOL_TCP);
    if (entry !== NOT_FOUND) this.successorOf(entry, header);
  }

  /** Moves flows that the kernel has forwarded lately to the front of their queues, a limited number per call. */
  #refresh(nowMs: number): void {
    if (this.#kernel === null || this.#fresh === 0) return;
    const words = this.#words;
    for (let left = Math.ceil(this.#fresh / REFRESH_CALLS); left > 0; left--) {
      const entry = this.#refreshAt < this.#fresh ? this.#refreshAt : 0;
      this.#refreshAt = entry + 1;
      const at = entry << RECORD_SHIFT;
      if (words[at + QUEUE] === FREE || !this.has(entry, HANDED_OVER)) continue;
      if (((this.#seenByKernel(at) - words[at + SEEN]!) | 0) >= TOUCH_MS) this.#touch(entry, nowMs);
    }
  }

  #seenByKernel(at: number): number {
    const readingMs = this.#words[at + SEEN_BY_KERNEL]!;
    return this.#kernel?.latestTimeOf(readingMs) ?? readingMs;
  }

  #classOf(entry: number): number {
    return (this.#words[(entry << RECORD_SHIFT) + MEMBER]! >>> CLASS_SHIFT) & CLASS_BITS;
  }

  #touch(entry: number, nowMs: number): void {
    this.#queues.move(entry, this.isTrusted(entry) ? this.#classOf(entry) : UNTRUSTED, nowMs);
  }
}
