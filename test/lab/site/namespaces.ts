/** Lists and removes the network namespaces of the site, with all that is in them. */
import { existsSync, readdirSync, statSync } from "node:fs";
import { shell, sleep } from "./commands.js";
import { SITE } from "./plan.js";
import { isAlive } from "./processes.js";

export const namespaces = async (): Promise<readonly string[]> =>
  (await shell("ip netns list"))
    .split("\n")
    .flatMap((line) => (line.startsWith(`${SITE}-`) ? [line.split(" ")[0] ?? line] : []));

/** Returns all processes in these namespaces, in one pass. `ip netns pids` would need one pass for each. */
function processesIn(names: readonly string[]): readonly number[] {
  const spaces = new Set(names.map((name) => statSync(`/run/netns/${name}`, { throwIfNoEntry: false })?.ino));
  const isInside = (pid: number): boolean => {
    try {
      return spaces.has(statSync(`/proc/${pid}/ns/net`).ino);
    } catch {
      return false; // the process has just ended
    }
  };
  return readdirSync("/proc")
    .map(Number)
    .filter((pid) => pid > 0 && isInside(pid) && isAlive(pid));
}

function send(pids: readonly number[], signal: NodeJS.Signals): void {
  for (const pid of pids) {
    try {
      process.kill(pid, signal);
    } catch {
      // the process has just ended
    }
  }
}

/** Ends the processes first. Interfaces, routes and BPF programs disappear with their namespace. */
export async function removeNamespaces(names: readonly string[]): Promise<void> {
  const present = names.filter((name) => existsSync(`/run/netns/${name}`));
  let left = processesIn(present);
  send(left, "SIGCONT"); // a stopped process would not handle the next signal
  send(left, "SIGTERM");
  for (let wait = 0; wait < 30 && left.length > 0; wait++) {
    await sleep(100);
    left = processesIn(present);
  }
  while (left.length > 0) {
    send(left, "SIGKILL");
    await sleep(50);
    left = processesIn(present);
  }
  // Another `down` may run at the same time.
  for (const name of present) await shell(`ip netns del ${name} || [ ! -e /run/netns/${name} ]`);
}
