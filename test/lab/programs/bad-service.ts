/**
 * `bad-service hung PORT` accepts no connection: four wait in its accept queue, and the kernel drops the others.
 * `bad-service impatient PORT SECONDS` resets connections after this time without data.
 * `bad-service idle PORT` accepts connections, and neither sends nor closes.
 */
import { createServer } from "node:net";

const [kind = "", port = "", seconds = "0"] = process.argv.slice(2);
const QUEUE = 4;

const server = createServer((socket) => {
  socket.on("error", () => undefined);
  socket.setTimeout(Number(seconds) * 1_000, () => socket.resetAndDestroy());
  socket.resume();
});
server.listen({ port: Number(port), host: "::", backlog: kind === "hung" ? QUEUE : 511 }, () => {
  if (kind === "hung") process.kill(process.pid, "SIGSTOP");
});
