/**
 * HTTP endpoints for operations, in every process, with the paths of etcd and Kubernetes: /metrics, /livez (the process
 * answers), /readyz (it can do its work), /healthz as an alias of /readyz. `?verbose` lists each check, `?exclude=NAME`
 * leaves one out, and /readyz/NAME runs only one. Liveness never depends on a quorum, because a restart would not
 * restore one.
 */
import type { Server, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import { orNull } from "../core/errors.js";
import { checkListenAddress } from "./node/address.js";
import { createHttpServer, listen } from "./node/listen.js";
import { type Holding, MEGABYTE, MemoryLimit } from "../rpc/memory-limit.js";

/** Limit of the total bytes of metrics responses that clients have requested but not yet read. */
const UNREAD_BYTES_MAX = 64 * MEGABYTE;

export interface Check {
  /** Lower-case words with "-". The name is part of a path. */
  readonly name: string;
  readonly ok: boolean;
  /** Reason why the check fails, for people. */
  readonly reason?: string;
}

/** Always passes: the process is alive if this code runs. */
const PING: Check = { name: "ping", ok: true };

export interface OpsContent {
  readonly metrics: () => Promise<string>;
  readonly ready: () => readonly Check[];
}

export class OpsServer {
  readonly #server: Server;
  /** Scrape in progress, or null. */
  #metrics: Promise<Buffer> | null = null;
  readonly #unread = new MemoryLimit(UNREAD_BYTES_MAX);
  readonly #holdings = new WeakMap<Socket, Holding>();

  constructor(content: OpsContent) {
    this.#server = createHttpServer((request, response) => {
      const url = parseTarget(request.url ?? "/");
      if (url === null) {
        response.writeHead(400, { "content-type": "text/plain; charset=utf-8" }).end("not a path\n");
        return;
      }
      if (request.method !== "GET" && request.method !== "HEAD") {
        response.writeHead(405, { allow: "GET, HEAD" }).end();
        return;
      }
      const send = (status: number, text: string | Buffer): void =>
        void response.writeHead(status, { "content-type": "text/plain; charset=utf-8" }).end(text);
      const [, endpoint = "", only] = url.pathname.split("/");
      switch (endpoint) {
        case "metrics":
          this.#metricsOf(content).then(
            (text) => this.#hold(request.socket, response, text.length) && send(200, text),
            (error: unknown) => send(500, `${String(error)}\n`),
          );
          return;
        case "livez":
          send(...report(endpoint, [PING], only, url.searchParams));
          return;
        case "readyz":
        case "healthz":
          send(...report(endpoint, [PING, ...content.ready()], only, url.searchParams));
          return;
        default:
          send(404, "try /metrics, /livez or /readyz?verbose\n");
      }
    });
    this.#server.on("connection", (socket: Socket) => {
      const client = { name: socket.remoteAddress ?? "", bytesMax: UNREAD_BYTES_MAX };
      const holding = this.#unread.open(client, () => socket.destroy());
      this.#holdings.set(socket, holding);
      socket.once("close", () => this.#unread.close(holding));
    });
  }

  /** Counts a response against the memory limit until it is sent. Returns false if its connection is closed. */
  #hold(socket: Socket, response: ServerResponse, byteCount: number): boolean {
    const holding = this.#holdings.get(socket);
    if (holding === undefined || !this.#unread.add(holding, byteCount)) return false;
    response.once("finish", () => this.#unread.add(holding, -byteCount));
    return true;
  }

  /** Concurrent requests share one scrape and its buffer. */
  #metricsOf(content: OpsContent): Promise<Buffer> {
    this.#metrics ??= content
      .metrics()
      .then((text) => Buffer.from(text))
      .finally(() => (this.#metrics = null));
    return this.#metrics;
  }

  /**
   * Starts listening. Rejects with FAILED_PRECONDITION when the port is taken. Throws it for an address beyond loopback
   * unless `insecure` is set, because there is no TLS.
   */
  listen(address: string, { insecure = false }: { readonly insecure?: boolean } = {}): Promise<void> {
    return listen(this.#server, checkListenAddress(address, insecure)).then(() => undefined);
  }

  stop(): Promise<void> {
    this.#server.closeAllConnections();
    return new Promise((resolve) => this.#server.close(() => resolve()));
  }
}

/**
 * Parses a request target. Its path may begin with several slashes, because some probes join a base address and a path
 * that way.
 */
const parseTarget = (target: string): URL | null =>
  orNull(() => new URL(target.replace(/^\/+/, "/"), "http://localhost"));

/** HTTP status and text for the selected checks. Failed checks are always listed. */
function report(
  endpoint: string,
  checks: readonly Check[],
  only: string | undefined,
  search: URLSearchParams,
): [number, string] {
  const excluded = new Set(search.getAll("exclude"));
  const asked = checks.filter(({ name }) => (only === undefined || name === only) && !excluded.has(name));
  if (only !== undefined && asked.length === 0)
    return [404, `no check "${only}"; there are ${checks.map(({ name }) => name).join(", ")}\n`];
  const ok = asked.every((check) => check.ok);
  const lines = asked.map((check) => {
    if (check.ok) return `[+]${check.name} ok\n`;
    return `[-]${check.name} failed${check.reason === undefined ? "" : `: ${check.reason}`}\n`;
  });
  if (!ok) return [503, `${lines.join("")}${endpoint} check failed\n`];
  return [200, search.has("verbose") ? `${lines.join("")}${endpoint} check passed\n` : "ok\n"];
}
