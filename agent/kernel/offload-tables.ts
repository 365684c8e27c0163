/**
 * The maps of offloaded flows (`host.h`). `flows` and `records` always exist. Further records lie in more arrays of the
 * same size, and their keys in one more hash map; these exist only while needed. All records appear as one array.
 */
import { HOST_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { FIRST_RECORDS, RECORD_WORDS } from "../../lib/dataplane/offloaded-flow.js";
import { BpfMap } from "../../lib/linux/bpf/bpf.js";
import { createAt, openAt } from "../../lib/linux/bpf/on-demand.js";
import { close, mapInto, reserveMemory, type SharedMemory, SystemError } from "../../lib/linux/system.js";

const { further_flows: FLOWS, further_records: RECORDS } = HOST_BPF.maps;
const ARRAY_BYTES = RECORDS.entries * RECORDS.valueBytes;

export class OffloadTables {
  readonly records: Uint32Array;
  readonly #memory: SharedMemory;
  readonly #first: BpfMap;
  readonly #outerFlows: BpfMap;
  readonly #outerRecords: BpfMap;
  #further: BpfMap | null = null;
  /** Number of record arrays, including the first. */
  #arrays = 1;

  /** `maps`: descriptors of `SHARED_MAPS`. `capacity`: maximum number of flows, a multiple of `FIRST_RECORDS`. */
  constructor(maps: ReadonlyMap<string, number>, capacity: number) {
    this.#first = new BpfMap(maps.get("flows")!); // all are there
    this.#outerFlows = new BpfMap(maps.get("further_flows")!);
    this.#outerRecords = new BpfMap(maps.get("further_records")!);
    const kept: number[] = [];
    for (let fd; (fd = openAt(this.#outerRecords, kept.length)) !== null;) kept.push(fd);
    this.#memory = reserveMemory(Math.max(1 + kept.length, capacity / FIRST_RECORDS) * ARRAY_BYTES);
    this.records = new Uint32Array(this.#memory.bytes);
    mapInto(this.#memory, 0, ARRAY_BYTES, maps.get("records")!);
    for (const fd of kept) this.#addArray(fd);
    const further = openAt(this.#outerFlows, 0);
    if (further !== null) this.#further = new BpfMap(further);
  }

  get all(): readonly BpfMap[] {
    return this.#further === null ? [this.#first] : [this.#first, this.#further];
  }

  /** Returns the hash map that holds the keys of the flow with this record index. The record must exist. */
  of(record: number): BpfMap {
    return record < FIRST_RECORDS ? this.#first : this.#further!;
  }

  /** See `KernelFlows.fit`. */
  fit(records: number): boolean {
    try {
      const entries = 2 * (this.records.length / RECORD_WORDS - FIRST_RECORDS);
      if (records <= FIRST_RECORDS) this.#removeFurther();
      else this.#further ??= new BpfMap(createAt(this.#outerFlows, 0, { ...FLOWS, entries }));
      while (this.#arrays * FIRST_RECORDS < records)
        this.#addArray(createAt(this.#outerRecords, this.#arrays - 1, RECORDS));
      return true;
    } catch (caught) {
      if (caught instanceof SystemError && caught.code === "ENOMEM") return false;
      throw caught;
    }
  }

  /** Invalidates all flows: deletes the further maps, and increments the version of each record in the first array. */
  forgetAll(): void {
    this.#removeFurther();
    for (let record = 0; record < FIRST_RECORDS; record++) this.records[record * RECORD_WORDS]!++;
  }

  #addArray(fd: number): void {
    try {
      mapInto(this.#memory, this.#arrays * ARRAY_BYTES, ARRAY_BYTES, fd);
      this.#arrays++;
    } finally {
      close(fd);
    }
  }

  /** Removes the further maps, keys first: a new record array starts at version 0, which could revalidate old keys. */
  #removeFurther(): void {
    if (this.#further !== null) {
      this.#outerFlows.delete(Uint32Array.of(0));
      close(this.#further.fd);
      this.#further = null;
    }
    for (; this.#arrays > 1; this.#arrays--) {
      this.#outerRecords.delete(Uint32Array.of(this.#arrays - 2));
      mapInto(this.#memory, (this.#arrays - 1) * ARRAY_BYTES, ARRAY_BYTES, null);
    }
  }
}
