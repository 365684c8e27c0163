/**
 * `downloads ADDRESSES PORT PATH COUNT FILE [SOURCES]` keeps slow downloads of PATH open, and compares the received
 * data with FILE. They use the addresses and sources, which commas separate, in turn. For each line on stdin it prints
 * one line of JSON, `{ open, moved, paused }`: how many are open, how many of them got new data since the last line,
 * and the address of each one to which no data is coming.
 */
import { readFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { createInterface } from "node:readline";

/** Bytes that one download reads in each interval. */
const BYTES = 16_384;
const INTERVAL_MS = 250;
/** Number of intervals in a row without data after which a download counts as paused. */
const PAUSED_INTERVALS = 2;

const [addresses = "", port = "", path = "", count = "", file = "", sourceList] = process.argv.slice(2);
const expected = readFileSync(file);

class Download {
  /** Number of bytes received so far. */
  received = 0;
  receivedBefore = 0;
  isOpen = true;
  readonly host: string;
  emptyIntervals = 0;
  #isInBody = false;
  readonly #socket: Socket;

  constructor(host: string, localAddress: string | undefined) {
    this.host = host;
    this.#socket = connect({ host, port: Number(port), localAddress });
    const end = (): void => {
      this.isOpen = false;
    };
    this.#socket.on("error", end).on("close", end);
    this.#socket.write(`GET ${path} HTTP/1.1\r\nHost: lab\r\n\r\n`);
  }

  /** Reads a limited amount, so that a slow download makes the sender wait. */
  read(): void {
    const bytes = (this.#socket.read(BYTES) ?? this.#socket.read()) as Buffer | null;
    this.emptyIntervals = bytes === null ? this.emptyIntervals + 1 : 0;
    if (bytes === null) return;
    const start = this.#isInBody ? 0 : bytes.indexOf("\r\n\r\n") + 4;
    this.#isInBody = true;
    const body = bytes.subarray(start);
    if (!body.equals(expected.subarray(this.received, this.received + body.length))) this.#socket.destroy();
    this.received += body.length;
  }
}

const hosts = addresses.split(",");
const sources = sourceList?.split(",");
const downloads = Array.from(
  { length: Number(count) },
  (_, at) => new Download(hosts[at % hosts.length] ?? "", sources?.[at % sources.length]),
);
setInterval(() => {
  for (const download of downloads) download.read();
}, INTERVAL_MS);

createInterface({ input: process.stdin }).on("line", () => {
  const open = downloads.filter(({ isOpen }) => isOpen);
  const moved = open.filter(({ received, receivedBefore }) => received > receivedBefore).length;
  for (const download of downloads) download.receivedBefore = download.received;
  const paused = downloads.filter(({ emptyIntervals }) => emptyIntervals >= PAUSED_INTERVALS).map(({ host }) => host);
  process.stdout.write(`${JSON.stringify({ open: open.length, moved, paused })}\n`);
});
