/**
 * `arrivals ADDRESS PORT PER_SECOND SECONDS SEED [DEADLINE_MS [http | dns]]` sends HTTP requests at the times of a
 * Poisson process, each on a new connection, and without waiting for earlier ones. The path of a request is its size: an
 * exponential number with the mean 1. The seed decides times and sizes. The program prints the line "begun", and when
 * all requests have ended, a `Call` for each as one line of JSON. SIGINT ends the arrivals early.
 *
 * With `dns`, each request is one datagram from a new socket, which asks for the IPv4 address of who.test.
 */
import { createSocket } from "node:dgram";
import { connect, isIPv6, type Socket } from "node:net";
import { decode, encode } from "dns-packet";
import { createRandom } from "../../../lib/core/random.js";
import { getsockopt } from "../../../lib/linux/system.js";
import { CALL_DEADLINE_MS, type Call, type Outcome } from "../checks/calls.js";

/** Errors of `connect` after a reset or an "unreachable". ECONNRESET means that the handshake was over. */
const REFUSALS = ["ECONNREFUSED", "EHOSTUNREACH", "ENETUNREACH"];
/** The socket option, and the index of the word `tcpi_total_retrans` in its value (tcp(7), linux/tcp.h). */
const TCP_INFO = { level: 6, name: 11, repeats: 25 };

const [host = "", ...numbers] = process.argv.slice(2);
const [port = 0, perSecond = 0, seconds = 0, seed = 0, deadlineMs = CALL_DEADLINE_MS] = numbers.map(Number);
const random = createRandom(seed);
const exponential = (): number => -Math.log(1 - random.nextFloat());
const calls: Call[] = [];

function repeatedSegments(socket: Socket): number {
  const { fd } = (socket as unknown as { readonly _handle: { readonly fd: number } })._handle;
  const info = new Uint32Array(TCP_INFO.repeats + 1);
  if (getsockopt(fd, TCP_INFO.level, TCP_INFO.name, info, Uint32Array.of(info.byteLength)) !== 0)
    throw new Error("TCP_INFO has failed");
  return info[TCP_INFO.repeats]!;
}

function call(size: number): void {
  const [atMs, startMs] = [Date.now(), performance.now()];
  let handshakeMs: number | null = null;
  let hasRepeatedSyn = false;
  let localPort = 0;
  let text = "";
  let hasEnded = false;
  const socket = connect({ host, port }, () => {
    handshakeMs = performance.now() - startMs;
    hasRepeatedSyn = repeatedSegments(socket) > 0;
    localPort = socket.localPort ?? 0;
    socket.write(`GET /${size.toFixed(4)} HTTP/1.0\r\n\r\n`);
  });
  const deadline = setTimeout(() => {
    end("timeout");
    socket.destroy();
  }, deadlineMs);
  const end = (outcome: Outcome, member = ""): void => {
    const totalMs = performance.now() - startMs;
    if (!hasEnded) calls.push({ outcome, member, localPort, atMs, handshakeMs, hasRepeatedSyn, totalMs });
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

function query(): void {
  const [atMs, startMs] = [Date.now(), performance.now()];
  const socket = createSocket(isIPv6(host) ? "udp6" : "udp4");
  let localPort = 0;
  const end = (outcome: Outcome, member = ""): void => {
    calls.push({ outcome, member, localPort, atMs, handshakeMs: null, totalMs: performance.now() - startMs });
    clearTimeout(deadline);
    socket.close();
  };
  const deadline = setTimeout(() => end("timeout"), deadlineMs);
  socket.on("error", () => end("refused"));
  socket.on("message", (bytes) => {
    const [answer] = decode(bytes).answers ?? [];
    end("answered", answer?.type === "A" ? answer.data : "");
  });
  socket.once("connect", () => {
    localPort = socket.address().port;
    socket.send(encode({ type: "query", id: calls.length & 0xffff, questions: [{ type: "A", name: "who.test" }] }));
  });
  socket.connect(port, host);
}

const request = numbers.at(-1) === "dns" ? query : call;
process.stdout.write("begun\n");
let nextMs = performance.now();
let endMs = nextMs + seconds * 1_000;

function arrive(): void {
  for (; nextMs <= Math.min(performance.now(), endMs); nextMs += (exponential() * 1_000) / perSecond)
    request(exponential());
  if (nextMs <= endMs) setTimeout(arrive, Math.max(1, Math.ceil(nextMs - performance.now())));
}

process.once("SIGINT", () => (endMs = 0));
process.once("beforeExit", () => process.stdout.write(`${JSON.stringify(calls)}\n`));
arrive();
