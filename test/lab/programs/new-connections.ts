/**
 * `new-connections PATH` measures when new connections work. Each line on stdin is `{ addresses, seconds }`. It then
 * connects to port 80 of each address again and again, until many connections in a row have been served or the time is
 * over, and prints one line of JSON: for each address `{ address, workingMs, failure }`.
 */
import { connect } from "node:net";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

const INTERVAL_MS = 20;
/** Number of connections in a row that must be served: enough to take each way over two routers and two MUXes. */
const IN_A_ROW = 16;
/** Time in ms for a connection. It is shorter than TCP's wait for a lost SYN, so that a loss is a failure. */
const CONNECTION_MS = 900;
/** Length of request and answer: several full packets each, which a wrong MTU would lose. */
const BYTES = 5_000;

const [path = ""] = process.argv.slice(2);
const REQUEST = `GET ${path} HTTP/1.0\r\nRange: bytes=0-${BYTES - 1}\r\nPadding: ${"x".repeat(BYTES)}\r\n\r\n`;

/** Resolves with the reason of the failure, or null. */
const request = (host: string): Promise<string | null> =>
  new Promise((resolve) => {
    let received = 0;
    const socket = connect({ host, port: 80 });
    const timer = setTimeout(() => {
      resolve(socket.connecting ? "no answer to the SYN" : `open, but only ${received} bytes arrived`);
      socket.destroy();
    }, CONNECTION_MS);
    socket.on("data", ({ length }: Buffer) => (received += length));
    socket.on("error", ({ message }) => resolve(message));
    socket.on("close", () => {
      clearTimeout(timer);
      resolve(received > BYTES ? null : `closed after ${received} bytes`);
    });
    socket.write(REQUEST);
  });

export interface Measured {
  readonly address: string;
  /** Time in ms until the first of the served connections began; null: they were not served. */
  readonly workingMs: number | null;
  /** Number of failed connections, and the reason of the last one. */
  readonly failure: string;
}

async function measure(address: string, seconds: number): Promise<Measured> {
  const startMs = performance.now();
  const attempts: { readonly atMs: number; isServed: boolean }[] = [];
  let [failed, failure] = [0, ""];
  for (let atMs = 0; atMs < seconds * 1_000; atMs = performance.now() - startMs) {
    const attempt = { atMs, isServed: false };
    attempts.push(attempt);
    void request(address).then((reason) => {
      if (reason === null) attempt.isServed = true;
      else failure = `${++failed} of ${attempts.length} failed, the last one with "${reason}"`;
    });
    await sleep(INTERVAL_MS);
    const first = attempts
      .map(({ isServed }) => (isServed ? "+" : "-"))
      .join("")
      .indexOf("+".repeat(IN_A_ROW));
    if (first >= 0) return { address, workingMs: attempts[first]!.atMs, failure }; // one character for each
  }
  return { address, workingMs: null, failure };
}

for await (const line of createInterface({ input: process.stdin })) {
  const { addresses, seconds } = JSON.parse(line) as {
    readonly addresses: readonly string[];
    readonly seconds: number;
  };
  const measured = await Promise.all(addresses.map((address) => measure(address, seconds)));
  process.stdout.write(`${JSON.stringify(measured)}\n`);
}
