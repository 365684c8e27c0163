/**
 * `busy-client ADDRESS PORT RATE` opens this number of connections per second, and closes each at once. On SIGINT it
 * prints how many have succeeded and how many have failed.
 */
import { connect } from "node:net";

const [address = "", port = "", rate = ""] = process.argv.slice(2);
const TICK_MS = 20;
/** Maximum number of connections in one tick: a stall of this process must not become a flood. */
const BATCH_MAX = 200;

const startMs = performance.now();
let [begun, succeeded, failed] = [0, 0, 0];

setInterval(() => {
  const due = ((performance.now() - startMs) * Number(rate)) / 1_000;
  for (let left = BATCH_MAX; begun < due && left > 0; begun++, left--) {
    const socket = connect({ host: address, port: Number(port) }, () => {
      succeeded++;
      socket.end();
    });
    socket.on("error", () => failed++).resume();
  }
}, TICK_MS);

process.on("SIGINT", () => process.stdout.write(`${succeeded} ${failed}\n`, () => process.exit(0)));
