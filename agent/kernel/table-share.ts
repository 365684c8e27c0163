import { FIRST_RECORDS } from "../../lib/dataplane/offloaded-flow.js";
import { reservableMemory, usableMemory } from "../../lib/linux/usable-memory.js";

/** Usable memory in bytes at or above which the maps have their full sizes. */
const FULL_BYTES = 2 ** 31;
const SHARE_MIN = 1 / 4;

/** Scales the size of a preallocated map to the agent's usable memory: all, half or a quarter of `entries`. */
export const entriesFor = ({ entries }: { readonly entries: number }, memoryBytes = usableMemory()): number =>
  entries * Math.min(1, Math.max(SHARE_MIN, 2 ** Math.ceil(Math.log2(memoryBytes / FULL_BYTES))));

/** Maximum number of record arrays, as in host.h. */
const ARRAYS_MAX = 16;

/** Returns the NAT table's capacity in flows. At about 1 KB each, they may use a quarter of the memory. */
export const flowsFor = (memoryBytes = reservableMemory()): number =>
  Math.min(ARRAYS_MAX * FIRST_RECORDS, FIRST_RECORDS * Math.max(1, Math.floor(memoryBytes / 4_096 / FIRST_RECORDS)));
