/** CPU time of processes from Linux's /proc: user and system time of all threads. */
import { readFileSync } from "node:fs";

/** Duration of a clock tick in microseconds: Linux has 100 a second on all platforms of Node. */
const TICK_MICROS = 10_000;

/** CPU time in microseconds since the start of the process; 0 when it is unknown (ended, or not Linux). */
export function cpuMicros(pid: number): number {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, "utf8");
    // The second field is the name in brackets, which may contain anything. All others are numbers; utime and stime are
    // 14 and 15.
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    return (Number(fields[11]) + Number(fields[12])) * TICK_MICROS;
  } catch {
    return 0;
  }
}

/** Resident memory of a process in MiB; NaN when it is unknown. */
export function residentMb(pid: number): number {
  try {
    const found = /^VmRSS:\s+(\d+) kB$/m.exec(readFileSync(`/proc/${pid}/status`, "utf8"));
    return Number(found?.[1]) / 1_024;
  } catch {
    return Number.NaN;
  }
}
