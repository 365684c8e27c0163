/** Maps that take memory only from their first use on (`ON_DEMAND` in `common.h`). */
import { bpf, checked, close, mapMemory } from "../system.js";
import type { BpfMap, EntryBytes } from "./bpf.js";

export interface MapOnDemand extends EntryBytes {
  readonly kind: number;
  readonly entries: number;
  readonly flags: number;
}

/** Commands of bpf(2). libbpf has no function for creating a map that exists both before 0.7 and in later versions. */
const BPF_MAP_CREATE = 0;
const BPF_MAP_GET_FD_BY_ID = 14;

/** Creates an inner map at `index` and returns its descriptor. Blocks for an RCU grace period (some ms). */
export function createAt(outer: BpfMap, index: number, map: MapOnDemand): number {
  const attributes = Uint32Array.of(map.kind, map.keyBytes, map.valueBytes, map.entries, map.flags);
  const fd = checked("BPF_MAP_CREATE", bpf(BPF_MAP_CREATE, attributes));
  try {
    outer.set(Uint32Array.of(index), Uint32Array.of(fd));
    return fd;
  } catch (caught) {
    close(fd);
    throw caught;
  }
}

/** Returns a descriptor of the inner map at `index`; null: it has not been created. */
export function openAt(outer: BpfMap, index: number): number | null {
  const id = new Uint32Array(1);
  if (!outer.get(Uint32Array.of(index), id)) return null;
  return checked("BPF_MAP_GET_FD_BY_ID", bpf(BPF_MAP_GET_FD_BY_ID, id));
}

/** Creates the inner map at index 0 unless it exists. */
export function demandMap(outer: BpfMap, map: MapOnDemand): void {
  if (!outer.get(Uint32Array.of(0), new Uint32Array(1))) close(createAt(outer, 0, map));
}

/** Creates a shared array, and returns its memory. */
export const createShared = (outer: BpfMap, index: number, map: MapOnDemand): ArrayBuffer =>
  memoryOf(createAt(outer, index, map), map);

/** Returns the memory of the shared array at index 0; null: it has not been created. */
export function openShared(outer: BpfMap, map: MapOnDemand): ArrayBuffer | null {
  const fd = openAt(outer, 0);
  return fd === null ? null : memoryOf(fd, map);
}

/** Maps the array into memory, and closes its descriptor. */
function memoryOf(fd: number, map: MapOnDemand): ArrayBuffer {
  try {
    return mapMemory(map.entries * map.valueBytes, fd).bytes;
  } finally {
    close(fd);
  }
}
