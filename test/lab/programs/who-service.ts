/** `who-service NAME PORT...` answers HTTP requests in both families with the client's address and its own name. */
import { createServer } from "node:http";

const [name = "", ...ports] = process.argv.slice(2);

for (const port of ports)
  createServer({ keepAliveTimeout: 0 }, ({ socket }, response) => {
    response.end(`${socket.remoteAddress?.replace("::ffff:", "") ?? ""} ${name}\n`);
  }).listen(Number(port), "::");
