/** Changes to the HTTP/2 servers inside grpc-js, for which it has no options. */
import type { Server as GrpcJsServer, ServerCredentials } from "@grpc/grpc-js";
import type { Http2Server, IncomingHttpHeaders } from "node:http2";
import type { Socket } from "node:net";

/** Longest deadline of a call, in hours: timers of Node.js hold 24.8 days. Longer deadlines are shortened to it. */
const DEADLINE_HOURS_MAX = 24 * 24;
const HOURS: Readonly<Record<string, number>> = { H: 1, M: 1 / 60, S: 1 / 3_600, m: 1 / 3_600_000 };

/** Calls `add` for every HTTP/2 server that `server` creates, so that it can add listeners before grpc-js does. */
export function withListeners(server: GrpcJsServer, add: (server: Http2Server) => void): GrpcJsServer {
  const internals = server as unknown as { createHttp2Server: (credentials: ServerCredentials) => Http2Server };
  const create = internals.createHttp2Server.bind(server);
  internals.createHttp2Server = (credentials) => {
    const created = create(credentials);
    add(created);
    return created;
  };
  return server;
}

/**
 * grpc-js ends a call at once when its deadline does not fit a timer. The header is shortened before grpc-js reads it.
 */
export function limitDeadlines(server: Http2Server): void {
  server.prependListener("stream", (_stream, headers) => {
    const [, count = "", unit = ""] = /^(\d{1,8})([HMSm])$/.exec(String(headers["grpc-timeout"])) ?? [];
    if (Number(count) * (HOURS[unit] ?? 0) > DEADLINE_HOURS_MAX) headers["grpc-timeout"] = `${DEADLINE_HOURS_MAX}H`;
  });
}

/**
 * Passes to grpc-js only open streams for which `isWanted` is true. A stream can be closed before its "stream" event,
 * as when a damaged frame follows its headers. grpc-js would throw when answering it, and crash the process.
 */
export function filterStreams(server: Http2Server, isWanted: (headers: IncomingHttpHeaders) => boolean): void {
  const listeners = server.listeners("stream");
  server.removeAllListeners("stream");
  server.on("stream", (stream, headers, flags, rawHeaders) => {
    stream.on("error", () => undefined); // "close" follows
    if (stream.destroyed || stream.closed || !isWanted(headers)) return;
    for (const listener of listeners) listener(stream, headers, flags, rawHeaders);
  });
}

/** Passes each new connection to `accept` first, which calls `http2` to hand the connection to the server. */
export function interceptConnections(server: Http2Server, accept: (socket: Socket, http2: () => void) => void): void {
  const listeners = server.listeners("connection") as ((socket: Socket) => void)[];
  server.removeAllListeners("connection");
  server.on("connection", (socket: Socket) => {
    accept(socket, () => {
      for (const listener of listeners) listener.call(server, socket);
    });
  });
}
