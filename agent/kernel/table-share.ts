import { usableMemory } from "../../lib/linux/usable-memory.js";

/** Memory in bytes from which the tables have their full sizes. */
const FULL_BYTES = 2 ** 31;
const SHARE_MIN = 1 / 4;

/** Returns the number of entries of a map that the kernel allocates at once, for the memory that the agent may use. */
export const entriesFor = ({ entries }: { readonly entries: number }, memoryBytes = usableMemory()): number =>
  entries * Math.min(1, Math.max(SHARE_MIN, 2 ** Math.ceil(Math.log2(memoryBytes / FULL_BYTES))));
