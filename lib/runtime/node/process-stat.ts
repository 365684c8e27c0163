/** Status of a process from /proc/PID/stat (proc(5)). */
import { readFileSync } from "node:fs";
import { orNull } from "../../core/errors.js";

/** Returns the fields behind the name, from field 3 on. Null: the process has ended, or /proc does not show it. */
export function processStat(pid: number | "self"): readonly string[] | null {
  const stat = orNull(() => readFileSync(`/proc/${pid}/stat`, "latin1"));
  return stat?.slice(stat.lastIndexOf(")") + 2).split(" ") ?? null;
}

/** Start time of a process in clock ticks since boot. It distinguishes processes with the same pid. */
export const startTimeOf = (pid: number | "self"): string | null => processStat(pid)?.[19] ?? null;
