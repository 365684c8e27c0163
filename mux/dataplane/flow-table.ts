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
 *     hash --> buckets [ . 3 . 1 0 . . ]     open addressing, linear probing, at most half full; record + 1, 0 is empty
 *                          |
 *                          v
 *              words   [ 16 words | 16 words | ... ]      one record is one cache line and has all that a packet needs
 *
 * The kernel's program reads the table, and stores the time of each flow's last packet beside it. The table reads that
 * time for every entry periodically, and before the entry expires, because the pipeline does not see these packets.
 *
 * Times are milliseconds modulo 2^32, signed, and ages are differences. All numbers are signed 32-bit words, so that
 * none is allocated on the heap.
 */
import { TOUCH_MS } from "../../lib/dataplane/aged-queues.js";
import { IdleClasses } from "../../lib/dataplane/idle-classes.js";
import type { MuxLayout, MuxTimeouts } from "../../lib/dataplane/layouts.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { FlowQueues, isTrusted, LINGERING, NIL, QUEUES, TRUSTED, UNTRUSTED } from "./flow-queues.js";
import {
  CLASS_BITS,
  CLASS_SHIFT,
  flowMemory,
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
  REDIRECTED,
  SEEN,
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

export class FlowTable {
  readonly capacity: number;
  size = 0;
  /** Number of new flows that got no entry because their quota was full. */
  refusedCount = 0;
  /** Gives an entry to a flow of datagrams that only the kernel has. Returns it, or `NOT_FOUND`. */
  adopt: ((hash: number, header: PacketHeader, vipId: number, ports: number) => number) | null = null;
  readonly #words: Int32Array;
  /** Sequence number of each flow's SYN. Only SYNs read it, so it is not in the record. */
  readonly #openings: Int32Array;
  readonly #buckets: Int32Array;
  readonly #mask: number;
  readonly #quotas: readonly [number, number];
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
    this.#quotas = [layout.untrustedFlows, layout.trustedFlows];
    const { flowRecords, flowBuckets } = kernel?.memory ?? flowMemory(this.capacity);
    this.#words = new Int32Array(flowRecords, 0, this.capacity << RECORD_SHIFT);
    this.#queues = new FlowQueues(this.#words);
    this.#buckets = new Int32Array(flowBuckets);
    this.#mask = this.#buckets.length - 1;
    this.#openings = new Int32Array(this.capacity);
    this.#lifetimesMs = kernel?.lifetimesMs ?? new Int32Array(QUEUES);
    this.#lifetimesMs[UNTRUSTED] = timeouts.untrustedMs;
    this.idleClass(timeouts.trustedMs); // the first class is `TRUSTED`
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
    const entry = this.findStored(hash, header, vipId, ports, protocol);
    if (entry !== NOT_FOUND || protocol !== PROTOCOL_UDP || this.adopt === null) return entry;
    return this.adopt(hash, header, vipId, ports);
  }

  /** As `find`, without asking the kernel. */
  findStored(hash: number, header: PacketHeader, vipId: number, ports: number, protocol: number): number {
    const buckets = this.#buckets;
    const words = this.#words;
    const mask = this.#mask;
    const source3 = header.source3;
    let bucket = hash & mask;
    for (;;) {
      const entry = buckets[bucket]! - 1; // masked
      if (entry < 0) return NOT_FOUND;
      const at = entry << RECORD_SHIFT;
      if (
        words[at + HASH] === hash &&
        words[at + SOURCE3] === source3 &&
        words[at + PORTS] === ports &&
        words[at + VIP] === vipId &&
        words[at + PROTOCOL] === protocol &&
        words[at + SOURCE2] === header.source2 &&
        words[at + SOURCE1] === header.source1 &&
        words[at + SOURCE0] === header.source0
      )
        return entry;
      bucket = (bucket + 1) & mask;
    }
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
    words[at + REDIRECTED] = 0;
    this.#openings[entry] = 0;
    const mask = this.#mask;
    let bucket = hash & mask;
    while (this.#buckets[bucket] !== 0) bucket = (bucket + 1) & mask;
    this.#buckets[bucket] = entry + 1;
    this.size++;
    this.#queues.link(entry, UNTRUSTED, nowMs);
    return entry;
  }

  member(entry: number): number {
    return this.#words[(entry << RECORD_SHIFT) + MEMBER]! & MEMBER_BITS;
  }

  /** `mark`: `CLOSED` or `HAS_SUCCESSOR`. */
  has(entry: number, mark: number): boolean {
    return (this.#words[(entry << RECORD_SHIFT) + MEMBER]! & mark) !== 0;
  }

  mark(entry: number, mark: number): void {
    this.#words[(entry << RECORD_SHIFT) + MEMBER]! |= mark;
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
    this.#kernel?.forgetEntry(entry);
    this.mark(entry, HAS_SUCCESSOR);
    const hash = words[at + HASH]!;
    const ports = words[at + PORTS]!;
    return this.insert(hash, header, words[at + VIP]!, ports, SUCCESSOR_PROTOCOL, member, generation, TRUSTED, nowMs);
  }

  /** Returns the successor of a TCP flow, or `NOT_FOUND`. Without one, the flow loses its mark. */
  successorOf(entry: number, header: PacketHeader): number {
    if (!this.has(entry, HAS_SUCCESSOR)) return NOT_FOUND;
    const words = this.#words;
    const at = entry << RECORD_SHIFT;
    const successor = this.find(words[at + HASH]!, header, words[at + VIP]!, words[at + PORTS]!, SUCCESSOR_PROTOCOL);
    if (successor === NOT_FOUND) words[at + MEMBER]! &= ~HAS_SUCCESSOR;
    return successor;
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
    return this.#words[(entry << RECORD_SHIFT) + REDIRECTED]!;
  }

  setRedirectedAt(entry: number, value: number): void {
    this.#words[(entry << RECORD_SHIFT) + REDIRECTED] = value;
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
    this.#kernel?.forgetFlow(entry);
    const at = entry << RECORD_SHIFT;
    if (this.isTrusted(entry) && !this.#hasUntrustedRoom(nowMs)) {
      this.remove(entry);
      return;
    }
    this.#words[at + MEMBER] = member | (this.#classOf(entry) << CLASS_SHIFT);
    this.#words[at + GENERATION] = generation;
    this.#words[at + PACKETS] = 0;
    this.#words[at + REDIRECTED] = 0;
    this.#queues.move(entry, UNTRUSTED, nowMs);
  }

  /** Removes the entry of a flow that goes on, so that its next packet selects a member again. */
  release(entry: number): void {
    this.#kernel?.forgetFlow(entry);
    this.remove(entry);
  }

  remove(entry: number): void {
    this.#kernel?.forgetEntry(entry);
    const buckets = this.#buckets;
    const words = this.#words;
    const mask = this.#mask;
    let hole = words[(entry << RECORD_SHIFT) + HASH]! & mask;
    while (buckets[hole] !== entry + 1) hole = (hole + 1) & mask;
    let bucket = hole;
    for (;;) {
      bucket = (bucket + 1) & mask;
      const other = buckets[bucket]!;
      if (other === 0) break;
      // An entry may move into the hole unless its home bucket lies cyclically in (hole, bucket].
      const home = words[((other - 1) << RECORD_SHIFT) + HASH]! & mask;
      if (((bucket - home) & mask) >= ((bucket - hole) & mask)) {
        buckets[hole] = other;
        hole = bucket;
        this.#kernel?.countMove();
      }
    }
    buckets[hole] = 0;
    this.#queues.unlink(entry);
    const at = entry << RECORD_SHIFT;
    words[at + QUEUE] = FREE;
    words[at + NEXT] = this.#freeHead;
    this.#freeHead = entry;
    this.size--;
  }

  clear(): void {
    if (this.#kernel !== null) for (let entry = 0; entry < this.#fresh; entry++) this.#kernel.forgetEntry(entry);
    this.#buckets.fill(0);
    this.#queues.clear();
    this.#freeHead = NIL;
    this.#fresh = 0;
    this.size = 0;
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
    const own = this.#words[(entry << RECORD_SHIFT) + SEEN]!;
    const idle = (nowMs - own) | 0;
    return this.#kernel === null ? idle : Math.min(idle, (nowMs - this.#kernel.seen(entry, own)) | 0);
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

  /** Returns true if the quota has room. Removes an entry that has expired or lingers for that. */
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
    return false;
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
    if (this.idleMs(entry, nowMs) < lifetimeMs) {
      this.#touch(entry, nowMs);
      return false; // the next call examines another entry
    }
    const lingers = queue === UNTRUSTED && this.protocol(entry) !== PROTOCOL_TCP;
    if (lingers) this.#queues.move(entry, this.#classOf(entry) + LINGERING, seenMs);
    else this.remove(entry);
    return true;
  }

  /** Moves flows that the kernel has forwarded lately to the front of their queues, a limited number per call. */
  #refresh(nowMs: number): void {
    const kernel = this.#kernel;
    if (kernel === null || this.#fresh === 0) return;
    const words = this.#words;
    for (let left = Math.ceil(this.#fresh / REFRESH_CALLS); left > 0; left--) {
      const entry = this.#refreshAt < this.#fresh ? this.#refreshAt : 0;
      this.#refreshAt = entry + 1;
      const at = entry << RECORD_SHIFT;
      if (words[at + QUEUE] === FREE) continue;
      const own = words[at + SEEN]!;
      if (((kernel.seen(entry, own) - own) | 0) >= TOUCH_MS) this.#touch(entry, nowMs);
    }
  }

  #classOf(entry: number): number {
    return (this.#words[(entry << RECORD_SHIFT) + MEMBER]! >>> CLASS_SHIFT) & CLASS_BITS;
  }

  #touch(entry: number, nowMs: number): void {
    this.#queues.move(entry, this.isTrusted(entry) ? this.#classOf(entry) : UNTRUSTED, nowMs);
  }
}
