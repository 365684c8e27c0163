/**
 * HTTP server for `GET /health/...`, for load balancers in front of several regions. It serves nothing else, so it can
 * be exposed to unauthenticated clients. Connections are limited, and slow clients are disconnected.
 */
import type { Server } from "node:http";
import { parseHostPort } from "./node/address.js";
import { createHttpServer, listen } from "./node/listen.js";

/** Returns the page for a path below /health/; null: no such page. */
export type HealthPages = (path: string) => { readonly ok: boolean; readonly json: string } | null;

const PREFIX = "/health/";

export class HealthServer {
  readonly #server: Server;
  /** Number of answers by status. */
  readonly answered = new Map<number, number>();

  constructor(pages: HealthPages) {
    this.#server = createHttpServer((request, response) => {
      const send = (status: number, text: string): void => {
        this.answered.set(status, (this.answered.get(status) ?? 0) + 1);
        const headers = { "content-type": "application/json", "cache-control": "no-store" };
        response.writeHead(status, headers).end(`${text}\n`);
      };
      if (request.method !== "GET" && request.method !== "HEAD") {
        response.setHeader("allow", "GET, HEAD");
        send(405, '{"status":"unknown","reason":"use GET"}');
        return;
      }
      const [path = ""] = (request.url ?? "").split("?");
      const page = path.startsWith(PREFIX) ? pages(path.slice(PREFIX.length)) : null;
      if (page === null) send(404, '{"status":"unknown","reason":"no such VIP"}');
      else send(page.ok ? 200 : 503, page.json);
    });
  }

  /** Starts listening at "host:port". Rejects with FAILED_PRECONDITION when the port is taken. */
  async listen(address: string): Promise<void> {
    await listen(this.#server, parseHostPort(address));
  }

  /** Port that the server listens on; 0: not listening. */
  get port(): number {
    const bound = this.#server.address();
    return typeof bound === "object" && bound !== null ? bound.port : 0;
  }

  stop(): Promise<void> {
    this.#server.closeAllConnections();
    return new Promise((resolve) => this.#server.close(() => resolve()));
  }
}
