import { FIRST_RECORDS } from "../../lib/dataplane/offloaded-flow.js";
import { reservableMemory, usableMemory } from "../../lib/linux/usable-memory.js";

/** Memory in bytes from which the tables have their full sizes. */
const FULL_BYTES = 2 ** 31;
const SHARE_MIN = 1 / 4;

/** Returns the number of entries of a map that the kernel allocates at once, for the memory that the agent may use. */
export const entriesFor = ({ entries }: { readonly entries: number }, memoryBytes = usableMemory()): number =>
  entries * Math.min(1, Math.max(SHARE_MIN, 2 ** Math.ceil(Math.log2(memoryBytes / FULL_BYTES))));

/** Number of arrays of records, as in host.h. */
const ARRAYS_MAX = 16;

/** Returns the capacity of the NAT table. A flow takes about 1 KB, and all may take a quarter of the memory. */
export const flowsFor = (memoryBytes = reservableMemory()): number =>
  Math.min(ARRAYS_MAX * FIRST_RECORDS, FIRST_RECORDS * Math.max(1, Math.floor(memoryBytes / 4_096 / FIRST_RECORDS)));
