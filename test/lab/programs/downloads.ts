/**
 * `downloads ADDRESSES PORT PATH COUNT FILE` keeps slow downloads of PATH open, and compares the received data with
 * FILE. They go to the addresses, which commas separate, in turn. For each line on stdin it prints one line of JSON,
 * `{ open, moved }`: how many are open, and how many of them got new data since the last line.
 */
import { readFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { createInterface } from "node:readline";

/** Bytes that one download reads in each interval. */
const BYTES = 16_384;
const INTERVAL_MS = 250;

const [addresses = "", port = "", path = "", count = "", file = ""] = process.argv.slice(2);
const expected = readFileSync(file);

class Download {
  /** Number of bytes received so far. */
  received = 0;
  receivedBefore = 0;
  isOpen = true;
  #isInBody = false;
  readonly #socket: Socket;

  constructor(host: string) {
    this.#socket = connect({ host, port: Number(port) });
    const end = (): void => {
      this.isOpen = false;
    };
    this.#socket.on("error", end).on("close", end);
    this.#socket.write(`GET ${path} HTTP/1.1\r\nHost: lab\r\n\r\n`);
  }

  /** Reads a limited amount, so that a slow download makes the sender wait. */
  read(): void {
    const bytes = (this.#socket.read(BYTES) ?? this.#socket.read()) as Buffer | null;
    if (bytes === null) return;
    const start = this.#isInBody ? 0 : bytes.indexOf("\r\n\r\n") + 4;
    this.#isInBody = true;
    const body = bytes.subarray(start);
    if (!body.equals(expected.subarray(this.received, this.received + body.length))) this.#socket.destroy();
    this.received += body.length;
  }
}

const hosts = addresses.split(",");
const downloads = Array.from({ length: Number(count) }, (_, at) => new Download(hosts[at % hosts.length] ?? ""));
setInterval(() => {
  for (const download of downloads) download.read();
}, INTERVAL_MS);

createInterface({ input: process.stdin }).on("line", () => {
  const open = downloads.filter(({ isOpen }) => isOpen);
  const moved = open.filter(({ received, receivedBefore }) => received > receivedBefore).length;
  for (const download of downloads) download.receivedBefore = download.received;
  process.stdout.write(`${JSON.stringify({ open: open.length, moved })}\n`);
});
