/**
 * `callers ADDRESS PORT COUNT` keeps connections open that request `GET /who` from time to time. For each line on
 * stdin, all of them send a request, and the program prints one line of JSON: the name that answered on each
 * connection, or null if it is closed or silent for a minute.
 */
import { connect } from "node:net";
import { createInterface } from "node:readline";

const SILENT_MS = 60_000;
/** Number of connections opened at the same time. A burst of a thousand SYNs would overflow the server's queue. */
const OPENED_AT_ONCE = 50;
const OPENED_EVERY_MS = 20;

const [address = "", port = "", count = ""] = process.argv.slice(2);

class Caller {
  readonly #socket = connect({ host: address, port: Number(port) });
  #answered: ((name: string | null) => void) | null = null;

  constructor() {
    this.#socket.setNoDelay().setEncoding("utf8");
    this.#socket.on("data", (text: string) => this.#end(/\r\n\r\n\S+ (\S+)/.exec(text)?.[1] ?? null));
    this.#socket.on("error", () => this.#end(null)).on("close", () => this.#end(null));
  }

  ask(): Promise<string | null> {
    return new Promise((answered) => {
      const timer = setTimeout(() => this.#end(null), SILENT_MS);
      this.#answered = (name) => {
        clearTimeout(timer);
        answered(name);
      };
      if (this.#socket.destroyed) this.#end(null);
      else this.#socket.write("GET /who HTTP/1.1\r\nHost: lab\r\n\r\n");
    });
  }

  #end(name: string | null): void {
    this.#answered?.(name);
    this.#answered = null;
  }
}

const callers: Caller[] = [];
while (callers.length < Number(count)) {
  for (let left = OPENED_AT_ONCE; left > 0 && callers.length < Number(count); left--) callers.push(new Caller());
  await new Promise((wake) => setTimeout(wake, OPENED_EVERY_MS));
}

createInterface({ input: process.stdin }).on("line", () => {
  void Promise.all(callers.map((caller) => caller.ask())).then((names) => {
    process.stdout.write(`${JSON.stringify(names)}\n`);
  });
});
