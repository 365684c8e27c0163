/** Processes that keep running on a server of the site, with a log. Later commands find them by their process id. */
import { spawn } from "node:child_process";
import {
  appendFileSync,
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { endOfLog } from "../../kit/evidence.js";
import { type Probe, Unreachable, until } from "../../kit/until.js";
import { inFolder, SITE } from "./plan.js";

const pidFile = (name: string): string => inFolder("pids", name);
export const logFile = (name: string): string => inFolder("logs", `${name}.log`);

export function startProcess(name: string, server: string, command: readonly string[]): void {
  for (const folder of ["pids", "logs"]) mkdirSync(inFolder(folder), { recursive: true });
  const log = openSync(logFile(name), "a");
  const child = spawn("ip", ["netns", "exec", `${SITE}-${server}`, ...command], {
    detached: true,
    stdio: ["ignore", log, log],
  });
  closeSync(log);
  child.unref();
  child.once("exit", (_, signal) => {
    const isCrash = signal !== null && signal !== "SIGKILL" && signal !== "SIGTERM";
    if (isCrash && existsSync(logFile(name))) appendFileSync(logFile(name), `ended by ${signal}\n`);
  });
  if (child.pid === undefined) throw new Error(`${command[0] ?? ""} cannot be started`);
  writeFileSync(pidFile(name), String(child.pid));
}

/** Returns null if the process does not run. */
export function pidOf(name: string): number | null {
  if (!existsSync(pidFile(name))) return null;
  const pid = Number(readFileSync(pidFile(name), "utf8"));
  return isAlive(pid) ? pid : null;
}

export function isAlive(pid: number): boolean {
  try {
    return !readFileSync(`/proc/${pid}/stat`, "latin1").includes(") Z ");
  } catch {
    return false;
  }
}

export function signal(name: string, kind: NodeJS.Signals): void {
  const pid = pidOf(name);
  if (pid === null) throw new Error(`${name} is not running; its last lines:\n${lastLines(name)}`);
  process.kill(pid, kind);
}

/** Ends the process, and waits until it has ended. */
export async function stopProcess(name: string, kind: NodeJS.Signals = "SIGTERM"): Promise<void> {
  const pid = pidOf(name);
  if (pid !== null) {
    process.kill(pid, kind);
    await until(`the end of ${name}`, () => !isAlive(pid));
  }
  rmSync(pidFile(name), { force: true }); // it has not ended by itself
}

export const lastLines = (name: string, count?: number): string => endOfLog(logFile(name), count);

const started = (): readonly string[] => (existsSync(inFolder("pids")) ? readdirSync(inFolder("pids")) : []);

/** Returns the names of started processes that have ended by themselves. */
export const fallen = (): readonly string[] => started().filter((name) => pidOf(name) === null);

/** Like `until`, but throws at once if a process has ended, since the test could not succeed. */
export const untilOrFallen = <T>(what: string, probe: Probe<T>): Promise<T> =>
  until(what, () => {
    if (fallen().length > 0) throw new Unreachable(`no longer waiting for ${what}`);
    return probe();
  });

/** Forgets the processes whose names begin with `prefix`. They were ended on purpose. */
export function forgetProcesses(prefix: string): void {
  for (const name of started()) if (name.startsWith(prefix)) rmSync(pidFile(name));
}
