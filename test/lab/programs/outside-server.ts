/**
 * `outside-server PORT...` answers HTTP with "outside CALLER", and prints "CALLER CALLER-PORT PATH" for each request.
 * The answer to /slow never ends.
 */
import { createServer } from "node:http";

for (const port of process.argv.slice(2)) {
  createServer(({ socket, url = "" }, response) => {
    const caller = socket.remoteAddress?.replace("::ffff:", "") ?? "";
    process.stdout.write(`${caller} ${socket.remotePort} ${url}\n`);
    if (url !== "/slow") return void response.end(`outside ${caller}\n`);
    const timer = setInterval(() => response.write("x".repeat(1_000)), 100);
    response.on("close", () => clearInterval(timer));
  }).listen(Number(port));
}
