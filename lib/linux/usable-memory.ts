import { existsSync, readFileSync } from "node:fs";
import { totalmem } from "node:os";

/** Returns the memory of the server in bytes, or the limit of this process's cgroup if that is lower. */
export const usableMemory = (): number => Math.min(totalmem(), process.constrainedMemory() || Infinity);

const OVERCOMMIT = "/proc/sys/vm/overcommit_memory";

/** Bytes that sparse tables may reserve: `usableMemory`, or 1/16 of it if strict overcommit counts unused pages. */
export function reservableMemory(): number {
  const isStrict = existsSync(OVERCOMMIT) && readFileSync(OVERCOMMIT, "utf8").trim() === "2";
  return usableMemory() / (isStrict ? 16 : 1);
}
