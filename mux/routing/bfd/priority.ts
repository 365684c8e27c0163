/**
 * Lets the BFD thread run on time on a busy server. At 50 ms x 3, a delay of 105 ms ends a session. Beside 20 busy
 * processes on two cores, each of the two waits below has taken longer.
 */
import { setPriority } from "node:os";
import { setFlagsFromString } from "node:v8";
import { schedSetScheduler } from "../../../lib/linux/system.js";

const SCHED_RR = 2;
/** The lowest real-time priority. The thread needs less than 1 ms for a packet. */
const PRIORITY = 1;
const NICE = -10;

/**
 * The calling thread no longer waits for a processor. A nice value is the second choice, because it counts only among
 * the threads of one control group or session. Without the permission for either, the priority stays.
 */
export function raisePriority(): void {
  if (schedSetScheduler(0, SCHED_RR, Int32Array.of(PRIORITY)) === 0) return;
  try {
    setPriority(0, NICE); // 0 means this thread only
  } catch {
    // Packets are sent with normal priority.
  }
}

/**
 * A collection of pending objects no longer waits for V8's helper threads, which have normal priority. This holds for
 * the whole process. Full collections are rare, and their flags must stay: `--no-parallel-marking` crashes a running
 * V8.
 */
export const scavengeWithoutHelpers = (): void => setFlagsFromString("--no-parallel-scavenge");
