/**
 * Child process of a MUX that holds the interface with the routes of VIPs (descriptor 3, see vip-interface.ts). It
 * removes the routes when the MUX sends no data any more. It ignores signals: a service manager sends them to all
 * processes of a service, and the parent must first withdraw its routes cleanly.
 */
import { execFile } from "node:child_process";
import { setPriority } from "node:os";

const SILENT_MS = 2_000;
/** Maximum time in ms for removing the routes. Any that remain disappear with the interface. */
const FLUSH_MS = 1_000;

/** Priority of the process, so that routes end in time when all cores are busy. */
const NICE = -10;

const [, , name = ""] = process.argv;
process.title = "ananta-routes";

/**
 * Removes the routes before the interface disappears. The kernel reports removed routes to daemons at once, but not
 * those that disappear with their interface.
 */
function end(): void {
  clearTimeout(silence);
  let left = 2;
  for (const family of ["-4", "-6"])
    execFile("ip", [family, "route", "flush", "dev", name], { timeout: FLUSH_MS }, () => {
      if (--left === 0) process.exit();
    });
}

try {
  setPriority(NICE);
} catch {
  // Without the permission, the process runs with normal priority.
}
for (const signal of ["SIGTERM", "SIGINT", "SIGHUP"] as const) process.on(signal, () => undefined);
const silence = setTimeout(end, SILENT_MS);
process.stdin.on("data", () => silence.refresh());
process.stdin.on("end", end);
process.stdin.on("error", end);
