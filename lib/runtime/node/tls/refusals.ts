/**
 * Answers callers whose connection is not accepted. TLS itself could only close the connection, and the caller would
 * see "connection lost". Each call is therefore answered with the gRPC status UNAUTHENTICATED and the reason. Such a
 * connection never reaches the server with the handlers.
 */
import { createServer, type Http2Session, type ServerHttp2Stream } from "node:http2";
import type { Socket } from "node:net";
import { AnantaError } from "../../../core/errors.js";
import { statusOf } from "../grpc-status.js";

/** Time in ms for other calls that the caller made at the same time. Then it must connect again. */
const CLOSE_AFTER_MS = 100;
/** Time in ms after which a connection is closed, whatever its caller does. */
const LIFETIME_MS = 10_000;
/** Limits for a stranger: calls at a time, and megabytes of HTTP/2's own state. */
const LIMITS = { settings: { maxConcurrentStreams: 100 }, maxSessionMemory: 1 };

export class Refusals {
  readonly #server = createServer(LIMITS);
  readonly #reasons = new WeakMap<Http2Session, AnantaError>();
  readonly #sessions = new Set<Http2Session>();
  #arriving: AnantaError | null = null;

  constructor() {
    this.#server.on("session", (session) => {
      this.#reasons.set(session, this.#arriving!); // set by `refuse`, which emits "connection"
      this.#sessions.add(session);
      const timer = setTimeout(() => session.destroy(), LIFETIME_MS).unref();
      session.on("close", () => {
        clearTimeout(timer);
        this.#sessions.delete(session);
      });
      session.once("stream", () => setTimeout(() => session.close(), CLOSE_AFTER_MS).unref());
    });
    this.#server.on("stream", (stream) => this.#answer(stream));
  }

  refuse(socket: Socket, message: string): void {
    this.#arriving = new AnantaError("UNAUTHENTICATED", message, { tls: true });
    this.#server.emit("connection", socket);
  }

  stop(): void {
    for (const session of this.#sessions) session.destroy();
  }

  #answer(stream: ServerHttp2Stream): void {
    stream.on("error", () => undefined); // the caller has gone
    const { session } = stream;
    const reason = session === undefined ? undefined : this.#reasons.get(session);
    if (session === undefined || reason === undefined || stream.closed || stream.destroyed) return;
    const { code, details, metadata } = statusOf(reason);
    stream.respond(
      {
        ":status": 200,
        "content-type": "application/grpc+proto",
        "grpc-status": String(code),
        "grpc-message": encodeURI(details),
        ...metadata.toHttp2Headers(),
      },
      { endStream: true },
    );
  }
}
