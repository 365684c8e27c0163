/**
 * `counted-service NAME PORT` answers HTTP requests with its name, or for "/N" with N bytes. It ignores datagrams to
 * the same port.
 */
import { createSocket } from "node:dgram";
import { createServer } from "node:http";

const [name = "", port = ""] = process.argv.slice(2);

createSocket("udp4").bind(Number(port));
createServer(({ url = "" }, response) => {
  response.end(/^\/\d+$/.test(url) ? Buffer.alloc(Number(url.slice(1))) : `${name}\n`);
}).listen(Number(port), "0.0.0.0");
