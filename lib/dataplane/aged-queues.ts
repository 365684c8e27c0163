/**
 * Allocates records that expire. Each record is in one of a few queues, newest in front, and each queue has one
 * lifetime. Expiry examines only the oldest records. This class assigns the record numbers, and reuses freed ones.
 *
 *     queue q:  front (newest) <-> ... <-> back (oldest)      all on one lifetime, so the back expires first
 *
 * `touch` moves a record to the front only if its time is older than `TOUCH_MS`. For a busy flow that is one packet in
 * many, so the neighbours' cache lines are seldom loaded. The order is therefore correct to within `TOUCH_MS`.
 *
 * Times are milliseconds modulo 2^32 (49 days), and ages are differences modulo 2^32. No record lives that long.
 *
 * Invariants
 * (Q1) A record is in exactly one queue, or free.
 * (Q2) `seen` does not increase from front to back, to within TOUCH_MS.
 */
import { NO_RECORD, RecordAllocator, type TableMemory } from "./record-allocator.js";

export { NO_RECORD };

const NIL = 0xffff_ffff;
const FREE = 255;

/**
 * Time in ms: far below every lifetime (the shortest is 5 s), and far above the time between packets of a busy flow.
 */
export const TOUCH_MS = 500;

export class AgedQueues {
  readonly records: RecordAllocator;
  /** Lifetime of each queue in ms. */
  readonly lifetimesMs: Uint32Array;
  /** Number of records in each queue. */
  readonly sizes: Uint32Array;
  /** Queue of each record; 255 if it is free. */
  readonly queueOf: Uint8Array;
  readonly #seen: Uint32Array;
  readonly #next: Uint32Array; // towards the back
  readonly #previous: Uint32Array; // towards the front
  readonly #front: Uint32Array;
  readonly #back: Uint32Array;

  constructor(capacity: number, lifetimesMs: readonly number[], memory?: TableMemory) {
    const records = (this.records = new RecordAllocator(capacity, memory));
    this.lifetimesMs = Uint32Array.from(lifetimesMs);
    this.sizes = new Uint32Array(lifetimesMs.length);
    this.queueOf = new Uint8Array(capacity).fill(FREE);
    this.#seen = records.column(Uint32Array);
    this.#next = records.column(Uint32Array);
    this.#previous = records.column(Uint32Array);
    this.#front = new Uint32Array(lifetimesMs.length).fill(NIL);
    this.#back = new Uint32Array(lifetimesMs.length).fill(NIL);
  }

  get capacity(): number {
    return this.records.capacity;
  }

  get size(): number {
    return this.records.size;
  }

  /** Returns a free record, now at the front of `queue`, or `NO_RECORD` if all are in use. */
  add(queue: number, nowMs: number): number {
    const record = this.records.take();
    if (record !== NO_RECORD) this.#pushFront(record, queue, nowMs);
    return record;
  }

  /** Frees a record. */
  free(record: number): void {
    this.#unlink(record);
    this.queueOf[record] = FREE;
    this.records.free(record);
  }

  /** Records a use of the record, which stays in its queue. */
  touch(record: number, nowMs: number): void {
    if (((nowMs >>> 0) - this.#seen[record]!) >>> 0 < TOUCH_MS) return;
    const queue = this.queueOf[record]!;
    this.#unlink(record);
    this.#pushFront(record, queue, nowMs);
  }

  /** Moves the record to `queue`, where its lifetime begins now. */
  move(record: number, queue: number, nowMs: number): void {
    this.#unlink(record);
    this.#pushFront(record, queue, nowMs);
  }

  /** Returns the oldest record of `queue` if it has expired, else `NO_RECORD`. */
  expired(queue: number, nowMs: number): number {
    const record = this.#back[queue]!;
    if (record === NIL || this.idleMs(record, nowMs) < this.lifetimesMs[queue]!) return NO_RECORD;
    return record;
  }

  /** Returns the oldest record of `queue`, or `NO_RECORD`. */
  oldest(queue: number): number {
    const record = this.#back[queue]!;
    return record === NIL ? NO_RECORD : record;
  }

  /** Returns the next newer record of the same queue, or `NO_RECORD`. Begin with `oldest`. */
  newer(record: number): number {
    const newer = this.#previous[record]!;
    return newer === NIL ? NO_RECORD : newer;
  }

  isFree(record: number): boolean {
    return this.queueOf[record] === FREE;
  }

  idleMs(record: number, nowMs: number): number {
    return ((nowMs >>> 0) - this.#seen[record]!) >>> 0;
  }

  #pushFront(record: number, queue: number, nowMs: number): void {
    const front = this.#front[queue]!;
    this.#seen[record] = nowMs; // modulo 2^32, without fraction
    this.queueOf[record] = queue;
    this.#previous[record] = NIL;
    this.#next[record] = front;
    if (front === NIL) this.#back[queue] = record;
    else this.#previous[front] = record;
    this.#front[queue] = record;
    this.sizes[queue]!++;
  }

  #unlink(record: number): void {
    const queue = this.queueOf[record]!;
    const next = this.#next[record]!;
    const previous = this.#previous[record]!;
    if (previous === NIL) this.#front[queue] = next;
    else this.#next[previous] = next;
    if (next === NIL) this.#back[queue] = previous;
    else this.#previous[next] = previous;
    this.sizes[queue]!--;
  }
}
