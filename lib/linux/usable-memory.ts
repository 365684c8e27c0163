import { existsSync, readFileSync } from "node:fs";
import { totalmem } from "node:os";

/** Returns the memory of the server in bytes, or the limit of this process's cgroup if that is lower. */
export const usableMemory = (): number => Math.min(totalmem(), process.constrainedMemory() || Infinity);

const OVERCOMMIT = "/proc/sys/vm/overcommit_memory";

/** Returns the memory in bytes for sparse tables: 1/16 under strict overcommit, where unused pages count too. */
export function reservableMemory(): number {
  const isStrict = existsSync(OVERCOMMIT) && readFileSync(OVERCOMMIT, "utf8").trim() === "2";
  return usableMemory() / (isStrict ? 16 : 1);
}
