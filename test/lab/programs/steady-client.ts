/**
 * `steady-client ADDRESS PORT COUNT` keeps connections open, and sends a request on each every few milliseconds. For
 * each line on stdin it prints one line of JSON: the longest time in ms that any connection waited for an answer since
 * the last line, and the number of open connections.
 */
import { connect } from "node:net";
import { createInterface } from "node:readline";

/** Time in ms from an answer to the next request. */
const PAUSE_MS = 2;

const [address = "", port = "", count = ""] = process.argv.slice(2);

class Caller {
  isOpen = true;
  #longestMs = 0;
  /** Time of the request that has no answer yet; null: there is none. */
  #askedMs: number | null = null;
  readonly #socket = connect({ host: address, port: Number(port) }, () => this.#ask());

  constructor() {
    this.#socket.setNoDelay().on("data", () => {
      this.#longestMs = Math.max(this.#longestMs, this.#waitingMs());
      this.#askedMs = null;
      setTimeout(() => this.#ask(), PAUSE_MS);
    });
    this.#socket.on("error", () => undefined);
    this.#socket.on("close", () => {
      this.isOpen = false;
    });
  }

  takeLongestMs(): number {
    const longestMs = Math.max(this.#longestMs, this.#waitingMs());
    this.#longestMs = 0;
    return longestMs;
  }

  #waitingMs(): number {
    return this.#askedMs === null ? 0 : performance.now() - this.#askedMs;
  }

  #ask(): void {
    this.#askedMs = performance.now();
    this.#socket.write("GET /who HTTP/1.1\r\nHost: bench\r\n\r\n");
  }
}

const callers = Array.from({ length: Number(count) }, () => new Caller());

createInterface({ input: process.stdin }).on("line", () => {
  const longestMs = Math.max(...callers.map((caller) => caller.takeLongestMs()));
  const open = callers.filter(({ isOpen }) => isOpen).length;
  process.stdout.write(`${JSON.stringify({ longestMs, open })}\n`);
});
