/**
 * Answers callers whose connection is not accepted. TLS itself could only close the connection, and the caller would
 * see "connection lost". Each call is therefore answered with the reason: in gRPC with the status UNAUTHENTICATED,
 * otherwise with 401. Such a connection never reaches the server with the handlers.
 */
import { createServer, type Http2Session, type IncomingHttpHeaders, type ServerHttp2Stream } from "node:http2";
import type { Socket } from "node:net";
import { AnantaError } from "../core/errors.js";
import { errorAnswer } from "../rpc/http.js";
import { errorHeaders } from "../rpc/grpc-status.js";
import { isGrpc, whenProtocolKnown } from "../rpc/http-protocol.js";

/** Time in ms from the first call until the connection is closed, so that concurrent calls also get the reason. */
const CLOSE_AFTER_MS = 100;
/** Time in ms after which a connection is closed, whatever its caller does. */
const LIFETIME_MS = 10_000;
/** Limits for a refused connection: concurrent calls, and megabytes of HTTP/2 session state. */
const LIMITS = { settings: { maxConcurrentStreams: 100 }, maxSessionMemory: 1 };

/** Errors for gRPC and for HTTP callers, which may need different advice. */
type Reasons = Readonly<Record<"grpc" | "http", AnantaError>>;

export class Refusals {
  readonly #server = createServer(LIMITS);
  readonly #reasons = new WeakMap<Http2Session, Reasons>();
  readonly #sockets = new Set<Socket>();
  #arriving: Reasons | null = null;

  constructor() {
    this.#server.on("session", (session) => {
      this.#reasons.set(session, this.#arriving!); // set by `refuse`, which emits "connection"
      session.once("stream", () => setTimeout(() => session.close(), CLOSE_AFTER_MS).unref());
    });
    this.#server.on("stream", (stream, headers) => this.#answer(stream as ServerHttp2Stream, headers));
  }

  refuse(socket: Socket, message: string, httpMessage = message): void {
    const reasonOf = (text: string): AnantaError => new AnantaError("UNAUTHENTICATED", text, { tls: true });
    const reasons = { grpc: reasonOf(message), http: reasonOf(httpMessage) };
    const timer = setTimeout(() => socket.destroy(), LIFETIME_MS).unref();
    this.#sockets.add(socket);
    socket.once("close", () => {
      clearTimeout(timer);
      this.#sockets.delete(socket);
    });
    whenProtocolKnown(socket, (isHttp1) => {
      this.#arriving = reasons;
      if (isHttp1) socket.end(http1Refusal(reasons.http)).resume();
      else this.#server.emit("connection", socket);
    });
  }

  stop(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  #answer(stream: ServerHttp2Stream, request: IncomingHttpHeaders): void {
    stream.on("error", () => undefined); // the caller has gone
    const { session } = stream;
    const reasons = session === undefined ? undefined : this.#reasons.get(session);
    if (session === undefined || reasons === undefined || stream.closed || stream.destroyed) return;
    if (!isGrpc(request)) {
      const { status, headers, body } = errorAnswer(reasons.http);
      stream.respond({ ":status": status, ...headers });
      stream.end(request[":method"] === "HEAD" ? undefined : body).resume();
      return;
    }
    stream.respond(errorHeaders(reasons.grpc), { endStream: true });
  }
}

function http1Refusal(reason: AnantaError): string {
  const { status, headers, body } = errorAnswer(reason);
  const fields = Object.entries({ ...headers, "content-length": Buffer.byteLength(body), connection: "close" });
  return [`HTTP/1.1 ${status} Unauthorized`, ...fields.map((field) => field.join(": ")), "", body].join("\r\n");
}
