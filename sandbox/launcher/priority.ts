/**
 * Order of the site's processes when processor time is short. The launcher is the network between all of them. If it
 * had to wait for them, packets would queue up, time out, and be sent again.
 */
import { writeFile } from "node:fs/promises";
import { getPriority, setPriority } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

/**
 * Nice value of the other processes above that of the launcher. Each gets a third of the launcher's share when both
 * want more than there is.
 */
const NICER = 5;
const NICE_MAX = 19;
/** The kernel permits users about ten changes per second in all. */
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
    return; // it has ended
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
