/**
 * `arrivals ADDRESS PORT PER_SECOND SECONDS SEED` sends HTTP requests at the times of a Poisson process, each on a new
 * connection, and without waiting for earlier ones. The path of a request is its size: an exponential number with the
 * mean 1. The seed decides times and sizes. The program prints the line "begun", and when all requests have ended, a
 * `Call` for each as one line of JSON. SIGINT ends the arrivals early.
 */
import { connect } from "node:net";
import { createRandom } from "../../../lib/core/random.js";
import { CALL_DEADLINE_MS, type Call, type Outcome } from "../checks/calls.js";

/** Errors of `connect` after a reset or an "unreachable". ECONNRESET means that the handshake was over. */
const REFUSALS = ["ECONNREFUSED", "EHOSTUNREACH", "ENETUNREACH"];

const [host = "", ...numbers] = process.argv.slice(2);
const [port = 0, perSecond = 0, seconds = 0, seed = 0] = numbers.map(Number);
const random = createRandom(seed);
const exponential = (): number => -Math.log(1 - random.nextFloat());
const calls: Call[] = [];

function call(size: number): void {
  const [atMs, startMs] = [Date.now(), performance.now()];
  let handshakeMs: number | null = null;
  let localPort = 0;
  let text = "";
  let hasEnded = false;
  const socket = connect({ host, port }, () => {
    handshakeMs = performance.now() - startMs;
    localPort = socket.localPort ?? 0;
    socket.write(`GET /${size.toFixed(4)} HTTP/1.0\r\n\r\n`);
  });
  const deadline = setTimeout(() => {
    end("timeout");
    socket.destroy();
  }, CALL_DEADLINE_MS);
  const end = (outcome: Outcome, member = ""): void => {
    if (!hasEnded) calls.push({ outcome, member, localPort, atMs, handshakeMs, totalMs: performance.now() - startMs });
    hasEnded = true;
  };
  socket.on("data", (bytes: Buffer) => {
    text += bytes.toString("latin1");
    const member = /^HTTP\/1\.\d 200 .*\r\n\r\n(\S+).*\n$/s.exec(text)?.[1];
    if (member !== undefined) end("answered", member);
  });
  socket.on("error", ({ code = "" }: NodeJS.ErrnoException) =>
    end(handshakeMs === null && REFUSALS.includes(code) ? "refused" : "broken"),
  );
  socket.on("close", () => {
    clearTimeout(deadline);
    end("broken");
  });
}

process.stdout.write("begun\n");
let nextMs = performance.now();
let endMs = nextMs + seconds * 1_000;

function arrive(): void {
  for (; nextMs <= Math.min(performance.now(), endMs); nextMs += (exponential() * 1_000) / perSecond)
    call(exponential());
  if (nextMs <= endMs) setTimeout(arrive, Math.max(1, Math.ceil(nextMs - performance.now())));
}

process.once("SIGINT", () => (endMs = 0));
process.once("beforeExit", () => process.stdout.write(`${JSON.stringify(calls)}\n`));
arrive();
