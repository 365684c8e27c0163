/** Web server of the console, on loopback: the page with its files, and answers in JSON. */
import { readFile } from "node:fs/promises";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { createRequire } from "node:module";
import type { AddressInfo } from "node:net";
import { dirname, join } from "node:path";
import { AnantaError } from "../../lib/core/errors.js";
import { refusalOf } from "./page-access.js";

/** Maximum length in bytes of a request's body: a form. */
const BODY_BYTES_MAX = 4_096;

/** Folder of the chart library, which npm may install beside this package. */
const chartFolder = (): string => dirname(createRequire(import.meta.url).resolve("uplot"));

const SCRIPTS = "charts console elements events forms links other-hosts site tables vip vips".split(" ");
const STYLES = "console site vip vips".split(" ");

/** Files by path, relative to the folder of the package or of the chart library. No others are served. */
const FILES: Readonly<Record<string, readonly [string, string]>> = {
  "/": ["cli/console/page/index.html", "text/html"],
  ...Object.fromEntries(STYLES.map((name) => [`/${name}.css`, [`cli/console/page/${name}.css`, "text/css"]])),
  ...Object.fromEntries(SCRIPTS.map((name) => [`/${name}.js`, [`cli/console/page/${name}.js`, "text/javascript"]])),
  "/uplot.js": ["uPlot.esm.js", "text/javascript"],
  "/uplot.css": ["uPlot.min.css", "text/css"],
};

/** Scripts and styles come from this server only, and no other page may show the console in a frame. */
const HEADERS = {
  "content-security-policy":
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; " +
    "form-action 'none'; frame-ancestors 'none'",
  "x-content-type-options": "nosniff",
  "referrer-policy": "no-referrer",
  "cross-origin-resource-policy": "same-origin",
  "cache-control": "no-store",
};

/** Answers a request for data; the result becomes JSON. Undefined: there is no such path. */
export type Answer = (path: string, body: unknown) => Promise<unknown>;

export interface WebServerOptions {
  /** Port to listen on; 0: any free port. */
  readonly port: number;
  readonly token: string;
  /** Folder of the package. */
  readonly folder: string;
  readonly answer: Answer;
}

export class WebServer {
  readonly #server: Server;
  readonly #options: WebServerOptions;

  constructor(options: WebServerOptions) {
    this.#options = options;
    this.#server = createServer((request, response) => void this.#handle(request, response));
  }

  /** Starts listening, and returns the port. Rejects with FAILED_PRECONDITION if the port is in use. */
  start(): Promise<number> {
    return new Promise((resolve, reject) => {
      this.#server.once("error", (cause) =>
        reject(new AnantaError("FAILED_PRECONDITION", `port ${this.#options.port} cannot be used: ${cause.message}`)),
      );
      this.#server.listen(this.#options.port, "127.0.0.1", () => resolve(this.#port));
    });
  }

  stop(): Promise<void> {
    this.#server.closeAllConnections();
    return new Promise((resolve) => this.#server.close(() => resolve()));
  }

  get #port(): number {
    return (this.#server.address() as AddressInfo | null)?.port ?? 0;
  }

  async #handle(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const path = (request.url ?? "/").split(/[?#]/, 1)[0] ?? "/";
    const file = Object.hasOwn(FILES, path) ? FILES[path] : undefined;
    const send = (status: number, type: string, body: string | Buffer): void =>
      void response.writeHead(status, { ...HEADERS, "content-type": `${type}; charset=utf-8` }).end(body);
    const { method = "", headers } = request;
    const facts = { method, host: headers.host, origin: headers.origin, authorization: headers.authorization };
    const refusal = refusalOf(facts, { port: this.#port, token: this.#options.token, needsToken: file === undefined });
    if (refusal !== null) {
      send(refusal.status, "application/json", JSON.stringify({ error: refusal.reason }));
      return;
    }
    try {
      if (file !== undefined) {
        const folder = path.startsWith("/uplot.") ? chartFolder() : this.#options.folder;
        send(200, file[1], await readFile(join(folder, file[0])));
        return;
      }
      const answer = await this.#options.answer(path, method === "POST" ? await bodyOf(request) : null);
      if (answer === undefined) send(404, "application/json", JSON.stringify({ error: `there is no ${path}` }));
      else send(200, "application/json", JSON.stringify(answer));
    } catch (caught) {
      const { code, message } = AnantaError.from(caught);
      send(code === "INVALID_ARGUMENT" ? 400 : 502, "application/json", JSON.stringify({ error: message, code }));
    }
  }
}

async function bodyOf(request: IncomingMessage): Promise<unknown> {
  let text = "";
  for await (const part of request) {
    text += String(part);
    if (text.length > BODY_BYTES_MAX) throw new AnantaError("INVALID_ARGUMENT", "the form is too long");
  }
  try {
    return JSON.parse(text) as unknown;
  } catch {
    throw new AnantaError("INVALID_ARGUMENT", "the form is not JSON");
  }
}
