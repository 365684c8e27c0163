/**
 * `returning-clients ADDRESS FIRST_PORT COUNT` asks port 80 of the address again and again. COUNT clients always use
 * the same port of their own, and as many take a new one each time. A line on stdin ends them, and prints `Requests`.
 */
import { once } from "node:events";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

const PAUSE_MS = 100;
const DEADLINE_MS = 10_000;
/** A request that takes this long has lost a packet. */
const LATE_MS = 1_000;

export interface Requests {
  served: number;
  late: number;
  failures: string[];
}

const [host = "", firstPort = "", count = ""] = process.argv.slice(2);
const requests: Requests = { served: 0, late: 0, failures: [] };
let isOver = false;

/** The server closes first, so the port is free at once. Resolves with "served", or with what has happened. */
const request = (localPort: number | undefined): Promise<string> =>
  new Promise((resolve) => {
    let answer = "";
    const socket = connect({ host, port: 80, timeout: DEADLINE_MS, ...(localPort === undefined ? {} : { localPort }) });
    socket.on("timeout", () => socket.destroy(new Error(socket.connecting ? "no answer to the SYN" : "no answer")));
    socket.on("data", (bytes: Buffer) => (answer += bytes.toString("latin1")));
    socket.on("error", ({ code, message }: NodeJS.ErrnoException) => resolve(code ?? message));
    socket.on("close", () => resolve(answer.includes(" 200 ") ? "served" : "closed without an answer"));
    socket.write("GET /who HTTP/1.0\r\n\r\n");
  });

async function client(localPort: number | undefined): Promise<void> {
  while (!isOver) {
    const startMs = performance.now();
    const outcome = await request(localPort);
    if (performance.now() - startMs >= LATE_MS) requests.late++;
    if (outcome === "served") requests.served++;
    // The former connection of the port may still wait for its last ACK.
    else if (outcome !== "EADDRNOTAVAIL") requests.failures.push(`${outcome} at port ${localPort ?? "new"}`);
    await sleep(PAUSE_MS);
  }
}

const ports = Array.from({ length: Number(count) }, (_, at) => [Number(firstPort) + at, undefined]).flat();
const clients = Promise.all(ports.map(client));
await once(process.stdin, "data");
isOver = true;
await clients;
process.stdout.write(`${JSON.stringify(requests)}\n`);
