/**
 * Passes the caller's identity to handlers. grpc-js gives a handler its call's metadata, but not the connection. The
 * SPIFFE ID and key from the connection's certificate are therefore written into the metadata of each call.
 * Connections and calls are also counted here against the limits of their client.
 *
 * (C1) A caller cannot forge its identity: the metadata entry is overwritten, or deleted on a plain-text connection.
 */
import type { ConnectionInjector, Metadata } from "@grpc/grpc-js";
import type { Http2Server } from "node:http2";
import type { Socket } from "node:net";
import { type Identity, identityUri, parseIdentity } from "../core/identity.js";
import { connectionLimit } from "../runtime/node/connection-limit.js";
import { type CallLimit, clientOf } from "./grpc-call-limit.js";
import type { HttpCalls } from "./http-calls.js";
import { isGrpc } from "./http-protocol.js";

const ENTRY = "ananta-caller";

export class Callers {
  readonly #calls: CallLimit;
  readonly #http: HttpCalls | null;
  #arriving: Identity | null = null;

  /** `http` gets the streams that are not gRPC. */
  constructor(calls: CallLimit, http: HttpCalls | null) {
    this.#calls = calls;
    this.#http = http;
  }

  /** Must be called before connections arrive. */
  watch(server: Http2Server): void {
    server.on("session", (session) => {
      const identity = this.#arriving;
      const caller = identity === null ? null : `${identityUri(identity)} ${identity.key ?? ""}`;
      const { localAddress, localPort, remoteAddress, remotePort } = session.socket;
      const ends = { localAddress, localPort, remoteAddress, remotePort };
      const client = clientOf(identity, remoteAddress ?? "");
      let connection = identity === null ? null : connectionLimit.promote(ends);
      // Listen on the session: a stream that was reset at once has lost its `session`, and its call would look like
      // plain text. This listener runs before the one that passes the stream to the server.
      session.prependListener("stream", (stream, headers) => {
        if (caller !== null) headers[ENTRY] = caller;
        else if (ENTRY in headers) delete headers[ENTRY]; // (C1)
        if (stream.destroyed) return;
        connection ??= connectionLimit.promote(ends);
        connectionLimit.countCall(connection, stream);
        if (this.#http === null || isGrpc(headers)) this.#calls.watch(stream, headers, client);
        else this.#http.serve(stream, headers, { socket: ends, identity });
      });
    });
  }

  /** Passes a connection to grpc-js. The identity is null for plain text. */
  admit(injector: ConnectionInjector, socket: Socket, identity: Identity | null): void {
    this.#arriving = identity;
    try {
      injector.injectConnection(socket); // emits "session" before it returns
    } finally {
      this.#arriving = null;
    }
  }
}

/** Returns the caller's identity from the metadata of a call; null: the connection is in plain text. */
export function callerOf(metadata: Metadata): Identity | null {
  const [uri, key] = metadata.get(ENTRY)[0]?.toString().split(" ") ?? [];
  const identity = uri === undefined ? null : parseIdentity(uri);
  return identity !== null && key ? { ...identity, key } : identity;
}
