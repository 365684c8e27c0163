/**
 * Lets the BFD thread run on time on a busy server. At 50 ms x 3, a delay of 105 ms ends a session. With 20 busy
 * processes on two cores, waiting for a CPU and waiting for V8's garbage collector have each taken longer.
 */
import { setPriority } from "node:os";
import { setFlagsFromString } from "node:v8";
import { schedSetScheduler } from "../../../lib/linux/system.js";

const SCHED_RR = 2;
/** The lowest real-time priority. The thread needs less than 1 ms for a packet. */
const PRIORITY = 1;
const NICE = -10;

/**
 * Gives the calling thread real-time priority. A nice value is the fallback, because it counts only among the threads
 * of one control group or session. Without the permission for either, the priority stays.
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
 * Stops young-generation garbage collections of the whole process from waiting for V8's helper threads, which have
 * normal priority. Full collections are rare, and must stay parallel: `--no-parallel-marking` crashes a running V8.
 */
export const scavengeWithoutHelpers = (): void => setFlagsFromString("--no-parallel-scavenge");
