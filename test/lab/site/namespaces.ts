/** Lists and removes the network namespaces of the site, with all that is in them. */
import { existsSync, readdirSync, readFileSync, statSync } from "node:fs";
import { shell, sleep } from "./commands.js";
import { SITE } from "./plan.js";
import { isAlive } from "./processes.js";

export const namespaces = async (): Promise<readonly string[]> =>
  (await shell("ip netns list"))
    .split("\n")
    .flatMap((line) => (line.startsWith(`${SITE}-`) ? [line.split(" ")[0] ?? line] : []));

/** Returns the names of all servers. */
export const servers = async (): Promise<readonly string[]> =>
  (await namespaces()).map((name) => name.slice(SITE.length + 1));

export interface Process {
  readonly pid: number;
  readonly server: string;
  readonly command: string;
  readonly isStopped: boolean;
}

/** Returns all processes on these servers, in one pass. `ip netns pids` would need one pass for each. */
export function processesOn(names: readonly string[]): readonly Process[] {
  const byInode = new Map(
    names.map((name) => [statSync(`/run/netns/${SITE}-${name}`, { throwIfNoEntry: false })?.ino, name]),
  );
  return readdirSync("/proc")
    .map(Number)
    .flatMap((pid) => {
      try {
        const server = pid > 0 ? byInode.get(statSync(`/proc/${pid}/ns/net`).ino) : undefined;
        if (server === undefined || !isAlive(pid)) return [];
        const command = readFileSync(`/proc/${pid}/cmdline`, "utf8").replaceAll("\0", " ").trim();
        return [{ pid, server, command, isStopped: readFileSync(`/proc/${pid}/stat`, "latin1").includes(") T ") }];
      } catch {
        return []; // the process has just ended
      }
    });
}

const processesIn = (names: readonly string[]): readonly number[] =>
  processesOn(names.map((name) => name.slice(SITE.length + 1))).map(({ pid }) => pid);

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
