// Preloaded into children of child.mjs. When the pipe to the parent closes, the parent has died without passing a
// signal on, and this process ends.
import { writeFileSync } from "node:fs";
import { Socket } from "node:net";
import { getPriority } from "node:os";

const fd = Number(process.env["ANANTA_TETHER_FD"]);
delete process.env["ANANTA_TETHER_FD"]; // grandchildren do not hold the pipe
if (Number.isInteger(fd) && fd > 2) {
  const pipe = new Socket({ fd, readable: true, writable: false });
  pipe.on("error", () => {});
  pipe.on("close", () => {
    // This process leads its group: also end the processes that it started and did not stop.
    const ending = process.platform === "win32" ? process.pid : -process.pid;
    process.on("exit", () => process.kill(ending, "SIGKILL"));
    process.kill(process.pid, "SIGTERM");
    setTimeout(() => process.kill(ending, "SIGKILL"), 10_000).unref();
  });
  pipe.resume();
  pipe.unref();
  keepNiceness();
}

/** This process leads a new session, and Linux divides time between sessions first (sched(7), "autogroup"). */
function keepNiceness() {
  if (getPriority() <= 0) return;
  try {
    writeFileSync("/proc/self/autogroup", String(getPriority()));
  } catch {
    // Without autogroups, the niceness of the process counts.
  }
}
