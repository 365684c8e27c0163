/**
 * Sends readiness, status and watchdog messages to systemd (sd_notify). systemd restarts a process whose event loop
 * hangs, and `systemctl status` shows why a process is not ready.
 */
import { AnantaError } from "../core/errors.js";
import type { serviceManager } from "../linux/service-manager.js";
import type { Check } from "./ops-http.js";

/** Maximum time in ms between two reports. */
const REPORT_MS = 5_000;

/** Exit code of a process that would fail again until an operator acts: EX_CONFIG of sysexits.h. */
export const EXIT_FINAL = 78;

export interface Supervisor {
  /** Called once, when the process has started. `checks` says whether it can do its work. */
  started(checks: () => readonly Check[]): void;
  stopping(): void;
}

/**
 * Removes systemd's variables from `variables`, so that child processes do not report, too. Returns null if systemd
 * expects no messages from this process.
 */
export async function supervisorOf(variables: NodeJS.ProcessEnv): Promise<Supervisor | null> {
  const { NOTIFY_SOCKET: address, WATCHDOG_USEC: microseconds, WATCHDOG_PID: pid } = variables;
  for (const name of ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"]) delete variables[name];
  if (address === undefined || !/^[/@]./.test(address)) return null;
  const send = (await loadServiceManager())(address);
  const isWatched = microseconds !== undefined && (pid === undefined || Number(pid) === process.pid);
  const watchdogMs = isWatched ? Number(microseconds) / 1_000 : Infinity;
  let timer: NodeJS.Timeout | undefined;
  return {
    started: (checks) => {
      let status = "";
      const report = (...lines: readonly string[]): void => {
        const before = status;
        status = statusLine(checks());
        send(...lines, ...(status === before ? [] : [status]), ...(isWatched ? ["WATCHDOG=1"] : []));
      };
      report("READY=1");
      timer = setInterval(report, Math.min(REPORT_MS, watchdogMs / 3));
    },
    stopping: () => {
      clearInterval(timer);
      send("STOPPING=1", "STATUS=stopping");
    },
  };
}

async function loadServiceManager(): Promise<typeof serviceManager> {
  try {
    return (await import("../linux/service-manager.js")).serviceManager;
  } catch (caught) {
    if (!(caught instanceof Error && caught.message.includes("koffi"))) throw caught;
    throw new AnantaError(
      "FAILED_PRECONDITION",
      "systemd waits for messages of this process, and the package koffi, which sends them, is missing; " +
        "run npm install --include=optional in Ananta's folder",
    );
  }
}

function statusLine(checks: readonly Check[]): string {
  const missing = checks.filter(({ ok }) => !ok).map(({ name, reason }) => `${name}: ${reason ?? "not ready"}`);
  return `STATUS=${missing.length === 0 ? "ready" : `not ready: ${missing.join("; ")}`}`;
}
