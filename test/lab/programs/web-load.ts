/**
 * `web-load ADDRESS` requests the page of port 80, whose one line names a server: on 100 new connections a second,
 * and on some that stay open. For each line on stdin it prints a `LoadReport` as one line of JSON. After the line
 * "end" it begins no more requests.
 */
import { connect } from "node:net";
import { createInterface } from "node:readline";

const NEW_EVERY_MS = 10;
const KEPT_CONNECTIONS = 48;
/** Longest pause in ms on such a connection. Random pauses let some request meet each short fault. */
const PAUSE_MS_MAX = 400;
/** Time in ms after which a request is late. It is shorter than TCP's wait for a lost SYN, so that a loss shows. */
const LATE_MS = 900;
/** Time in ms after which a request has failed. */
const FAILED_MS = 10_000;

export interface LoadReport {
  readonly answered: number;
  readonly unanswered: number;
  /** Number of failed requests for each reason, on both kinds of connections. */
  readonly failures: Readonly<Record<string, number>>;
  /** Time of the first failed request, as in the journals, and its server if that is known; null: none has failed. */
  readonly firstFailure: string | null;
  /** Time in ms from the first to the last new connection that was late or has failed. */
  readonly outageMs: number;
  /** Time in ms since the last of them began, or since the start. */
  readonly calmMs: number;
  /** Number of kept connections to each server whose last request is not late. */
  readonly kept: Readonly<Record<string, number>>;
}

const [host = ""] = process.argv.slice(2);
const startMs = performance.now();
const failures: Record<string, number> = {};
const connections = new Set<Connection>();
let answered = 0;
let outage: { readonly fromMs: number; readonly toMs: number } | null = null;
let firstFailure: string | null = null;
let isEnding = false;

class Connection {
  /** Name of the server; null before its first answer. */
  server: string | null = null;
  /** Time of the request that has no answer yet; null: there is none. */
  askedMs: number | null = null;
  readonly #isKept: boolean;
  readonly #socket = connect({ host, port: 80 }).setEncoding("latin1");
  #text = "";

  constructor(isKept: boolean) {
    this.#isKept = isKept;
    connections.add(this);
    this.#socket.on("data", (text: string) => this.#read(text));
    this.#socket.on("error", ({ code, message }: NodeJS.ErrnoException) => this.#fail(code ?? message));
    this.#socket.on("close", () => this.#fail("closed"));
    this.#ask();
  }

  get isLate(): boolean {
    return this.askedMs !== null && performance.now() - this.askedMs > LATE_MS;
  }

  examine(): void {
    if (!this.isLate) return;
    this.#noteOutage();
    if (performance.now() - (this.askedMs ?? 0) > FAILED_MS) this.#fail("no answer");
  }

  #ask(): void {
    if (isEnding) return;
    this.askedMs = performance.now();
    this.#socket.write(`GET / HTTP/1.1\r\nHost: ${host}\r\n${this.#isKept ? "" : "Connection: close\r\n"}\r\n`);
  }

  #read(text: string): void {
    this.#text += text;
    const server = /^HTTP\/1\.1 200 .*\r\n\r\n([^\r\n]+)\n$/s.exec(this.#text)?.[1];
    if (server === undefined) return;
    this.examine();
    [this.server, this.askedMs, this.#text] = [server, null, ""];
    answered++;
    if (this.#isKept) setTimeout(() => this.#ask(), Math.random() * PAUSE_MS_MAX);
    else connections.delete(this);
  }

  #fail(reason: string): void {
    if (!connections.delete(this)) return;
    const key = `${this.#isKept ? "kept" : "new"} connection: ${reason}`;
    failures[key] = (failures[key] ?? 0) + 1;
    const askedAt = new Date(performance.timeOrigin + (this.askedMs ?? performance.now()));
    firstFailure ??= `${askedAt.toISOString()}${this.server === null ? "" : `, served by ${this.server}`}`;
    this.#noteOutage();
    this.#socket.destroy();
  }

  #noteOutage(): void {
    const { askedMs } = this;
    if (this.#isKept || askedMs === null) return;
    outage = { fromMs: Math.min(outage?.fromMs ?? askedMs, askedMs), toMs: Math.max(outage?.toMs ?? 0, askedMs) };
  }
}

function report(): LoadReport {
  const kept: Record<string, number> = {};
  for (const { server, isLate } of connections) if (server !== null && !isLate) kept[server] = (kept[server] ?? 0) + 1;
  return {
    answered,
    unanswered: [...connections].filter(({ askedMs }) => askedMs !== null).length,
    failures,
    firstFailure,
    outageMs: outage === null ? 0 : Math.round(outage.toMs - outage.fromMs + NEW_EVERY_MS),
    calmMs: Math.round(performance.now() - (outage?.toMs ?? startMs)),
    kept,
  };
}

for (let count = 0; count < KEPT_CONNECTIONS; count++) new Connection(true);
setInterval(() => {
  for (const connection of connections) connection.examine();
  if (!isEnding) new Connection(false);
}, NEW_EVERY_MS);

createInterface({ input: process.stdin }).on("line", (line) => {
  isEnding ||= line === "end";
  process.stdout.write(`${JSON.stringify(report())}\n`);
});
