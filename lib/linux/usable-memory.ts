import { totalmem } from "node:os";

/** Returns the memory of the server in bytes, or the limit of this process's cgroup if that is lower. */
export const usableMemory = (): number => Math.min(totalmem(), process.constrainedMemory() || Infinity);
