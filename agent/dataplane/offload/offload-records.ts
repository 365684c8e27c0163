/** Assigns the kernel's records of offloaded flows to NAT entries (`flow-offload.ts`), and reads their counters. */
import {
  FIRST_RECORDS,
  type InheritedFlow,
  type KernelFlows,
  RECORD_COOKIE,
  RECORD_PACKETS,
  RECORD_WORDS,
} from "../../../lib/dataplane/offloaded-flow.js";
import { RecordAllocator } from "../../../lib/dataplane/record-allocator.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";

const HIGH = 0x1_0000_0000;

export class OffloadRecords {
  /** Time in ms at which each record's counters were last read. */
  readonly readMs: Float64Array;
  /** Null: no record is ever taken. */
  readonly #kernel: KernelFlows | null;
  readonly #records: RecordAllocator;
  /** Record by entry, and entry by record. Values are stored plus 1, so that 0 is `NOT_FOUND`. */
  readonly #recordOf: Int32Array;
  readonly #entryOf: Int32Array;
  /** Number of records that the kernel has memory for, and whether it has refused more since the last `trim`. */
  #usable = FIRST_RECORDS;
  #isShort = false;
  /** Version of each record when its flow was added. */
  readonly #version: Uint32Array;
  /** Last values read from each record's four counters, in their order. */
  readonly #read: Float64Array;

  constructor(kernel: KernelFlows | null, entries: RecordAllocator) {
    this.#kernel = kernel;
    const records = new RecordAllocator(kernel === null ? 1 : kernel.records.length / RECORD_WORDS, entries.memory);
    this.#records = records;
    this.#recordOf = entries.column(Int32Array);
    this.#entryOf = records.column(Int32Array);
    this.#version = records.column(Uint32Array);
    this.#read = records.column(Float64Array, 4);
    this.readMs = records.column(Float64Array);
  }

  get size(): number {
    return this.#records.size;
  }

  /** Exclusive upper bound of the records in use. */
  get end(): number {
    return this.#records.end;
  }

  /** Record of the entry, or `NOT_FOUND`. */
  of(entry: number): number {
    return this.#recordOf[entry]! - 1;
  }

  entryOf(record: number): number {
    return this.#entryOf[record]! - 1;
  }

  /** True if the entry has a record that still has the version with which its flow was added. */
  isValid(entry: number): boolean {
    const record = this.of(entry);
    return record !== NOT_FOUND && this.#kernel!.records[record * RECORD_WORDS]! === this.#version[record]!;
  }

  /** Marks the records of a former process's flows as in use. Call it before `take`. */
  reserve(flows: readonly InheritedFlow[]): void {
    const isTaken = new Uint8Array(flows.reduce((end, { record }) => Math.max(end, record + 1), 0));
    for (const { record } of flows) isTaken[record] = 1;
    while (this.#records.end < isTaken.length) this.#records.take();
    for (let record = isTaken.length - 1; record >= 0; record--) if (isTaken[record] === 0) this.#records.free(record);
  }

  /** Returns a free record, or `NOT_FOUND` if the kernel has no memory for it. */
  take(): number {
    const record = this.#records.take();
    if (record < this.#usable) return record;
    this.#isShort ||= !this.#kernel!.fit(record + 1);
    if (this.#isShort) this.#records.free(record);
    else this.#usable = FIRST_RECORDS * Math.ceil((record + 1) / FIRST_RECORDS);
    return this.#isShort ? NOT_FOUND : record;
  }

  /** Frees a record that no entry owns. */
  free(record: number): void {
    this.#records.free(record);
  }

  own(entry: number, record: number, version: number, nowMs: number): void {
    this.#recordOf[entry] = record + 1;
    this.#entryOf[record] = entry + 1;
    this.#version[record] = version;
    this.readMs[record] = nowMs;
    for (let counter = 0; counter < 4; counter++) this.since(record, counter);
  }

  release(entry: number, record: number): void {
    this.#recordOf[entry] = this.#entryOf[record] = 0;
    this.#kernel!.records[record * RECORD_WORDS + RECORD_COOKIE] = 0; // older agents reuse it uncleared
    this.#records.free(record);
  }

  /** Increase of one of the record's four counters since the last call. */
  since(record: number, counter: number): number {
    const words = this.#kernel!.records;
    const at = record * RECORD_WORDS + RECORD_PACKETS + counter * 2;
    let high = words[at + 1]!;
    let low = words[at]!;
    if (words[at + 1] !== high) [low, high] = [words[at]!, words[at + 1]!]; // the low word has just overflowed
    const now = high * HIGH + low;
    const index = record * 4 + counter;
    const before = this.#read[index]!;
    this.#read[index] = now;
    return now - before;
  }

  /** Releases the memory of free records. */
  trim(): void {
    this.#records.trim();
    this.#isShort = false;
    if (this.#records.end > FIRST_RECORDS) return;
    this.#kernel?.fit(FIRST_RECORDS);
    this.#usable = FIRST_RECORDS;
  }
}
