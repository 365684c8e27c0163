/** Reader of the time that processes have waited for a processor: the second field of /proc/PID/schedstat. */
import { readFileSync } from "node:fs";
import { orNull } from "../../lib/core/errors.js";

/** Returns the wait in ms of each main thread since its start, by pid. It is empty on other systems than Linux. */
export function processorWaits(pids: readonly number[]): ReadonlyMap<number, number> {
  const waits = new Map<number, number>();
  for (const pid of pids) {
    const stat = orNull(() => readFileSync(`/proc/${pid}/schedstat`, "latin1")); // the process may have ended
    if (stat !== null) waits.set(pid, Number(stat.split(" ")[1]) / 1e6);
  }
  return waits;
}
