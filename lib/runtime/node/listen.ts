/** TCP and HTTP listeners with the limits that every port of a process has. */
import { createServer, type RequestListener, type Server as HttpServer } from "node:http";
import type { Server, Socket } from "node:net";
import { type HostPort, bindError, formatHostPort } from "./address.js";
import { connectionLimit } from "./connection-limit.js";

/** Time limit in ms for receiving a request. */
export const REQUEST_MS = 5_000;
/** Time in ms after which a connection without traffic is closed, as when the client reads no answers. */
const SILENT_MS = 60_000;
/** Maximum number of requests per connection; further ones get 503. A client could pipeline thousands at once. */
const REQUESTS_PER_CONNECTION = 100;

/**
 * Starts listening, within the process's limit of connections, and resolves with the port. Rejects with
 * FAILED_PRECONDITION when the port is taken.
 */
export function listen(server: Server, { host, port }: HostPort): Promise<number> {
  server.prependListener("connection", (socket: Socket) => connectionLimit.admit(socket));
  return new Promise((resolve, reject) => {
    // This handler is never removed: a later error only means that one connection could not be accepted.
    server.on("error", (error) => reject(bindError(formatHostPort(host, port), error)));
    server.listen(port, host, () => {
      const address = server.address();
      resolve(typeof address === "object" && address !== null ? address.port : port);
    });
  });
}

/** HTTP server for short requests, which disconnects slow clients. */
export function createHttpServer(answer: RequestListener): HttpServer {
  const limits = { requestTimeout: REQUEST_MS, headersTimeout: REQUEST_MS, connectionsCheckingInterval: REQUEST_MS };
  const server = createServer(limits, answer).setTimeout(SILENT_MS);
  server.maxRequestsPerSocket = REQUESTS_PER_CONNECTION;
  return server;
}
