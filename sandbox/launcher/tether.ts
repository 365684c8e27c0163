/**
 * Module that is preloaded into every child (`node --import`). It ends the child when the launcher dies without ending
 * it, by `kill -9` or a crash: the launcher holds the other end of a pipe. A child that is started by hand has no such
 * pipe and continues.
 */
import { Socket } from "node:net";

/** Time in ms for the child's own shutdown. */
const GRACE_MS = 5_000;

const fd = Number(process.env["ANANTA_LAUNCHER_FD"] ?? "");
delete process.env["ANANTA_LAUNCHER_FD"];
if (Number.isInteger(fd) && fd > 2) {
  const pipe = new Socket({ fd, readable: true, writable: false });
  pipe.on("error", () => undefined);
  pipe.on("close", () => {
    process.kill(process.pid, "SIGTERM");
    setTimeout(() => process.kill(process.pid, "SIGKILL"), GRACE_MS).unref();
  });
  pipe.resume();
  pipe.unref();
}
