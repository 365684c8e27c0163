/**
 * `idle-client ADDRESS PORT COUNT` opens connections and sends nothing. It prints the port of the first one when all
 * are open or have failed, and ends when all are closed.
 */
import { connect } from "node:net";

const [address = "", port = "", count = ""] = process.argv.slice(2);

const opened = Array.from({ length: Number(count) }, () => {
  const socket = connect({ host: address, port: Number(port) });
  return new Promise<number>((resolve) => {
    socket.on("connect", () => resolve(socket.localPort ?? 0)).on("error", () => resolve(0));
    setTimeout(() => resolve(0), 2_000).unref();
  });
});
const ports = await Promise.all(opened);
process.stdout.write(`${ports.find((one) => one !== 0) ?? 0}\n`);
