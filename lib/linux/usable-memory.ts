import { existsSync, readFileSync } from "node:fs";
import { totalmem } from "node:os";

/** Returns the memory of the server in bytes, or the limit of this process's cgroup if that is lower. */
export const usableMemory = (): number => Math.min(totalmem(), process.constrainedMemory() || Infinity);

const OVERCOMMIT = "/proc/sys/vm/overcommit_memory";

/** The same for tables that are mostly unused. With strict accounting those take memory from others, so it is less. */
export function reservableMemory(): number {
  const isStrict = existsSync(OVERCOMMIT) && readFileSync(OVERCOMMIT, "utf8").trim() === "2";
  return usableMemory() / (isStrict ? 16 : 1);
}
