/**
 * CPU priorities of the site's processes. The launcher carries all packets between them, so it has the highest. If it
 * had to wait for a CPU, packets would queue up, time out, and be retransmitted.
 */
import { writeFile } from "node:fs/promises";
import { getPriority, setPriority } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

/**
 * Increase of the children's nice value over the launcher's. Under CPU contention, each child gets a third as much CPU
 * time as the launcher.
 */
const NICER = 5;
const NICE_MAX = 19;
/** Pause between attempts. Linux allows unprivileged users about ten autogroup changes per second, system-wide. */
const RETRY_MS = 110;
const TRIES_MAX = 50;

/**
 * Lowers the priority of a process that has its own session. Linux first divides the time between sessions, by a nice
 * value of their own (sched(7), "autogroup"). Does nothing if the process has ended.
 */
export async function giveWay(pid: number): Promise<void> {
  const nice = Math.min(NICE_MAX, getPriority() + NICER);
  try {
    setPriority(pid, nice);
  } catch {
    return; // the process has ended
  }
  for (let left = TRIES_MAX; left > 0; left--) {
    try {
      await writeFile(`/proc/${pid}/autogroup`, String(nice));
      return;
    } catch (caught) {
      if ((caught as NodeJS.ErrnoException).code !== "EAGAIN") return; // no such process, or no autogroups
      await sleep(RETRY_MS, undefined, { ref: false });
    }
  }
}
