/**
 * Serves a few unary gRPC methods to callers without a certificate. It is a separate HTTP/2 server, so that these
 * callers cannot reach the other handlers, which allow everything to a caller without an identity. Its connections
 * count as unauthenticated (`connection-limit.ts`), and are limited in lifetime, request size and request rate.
 */
import { createServer, type Http2Session, type IncomingHttpHeaders, type ServerHttp2Stream } from "node:http2";
import type { Socket } from "node:net";
import { AnantaError } from "../core/errors.js";
import { TokenBucket } from "../dataplane/token-bucket.js";
import type { Clock, Handler, Log } from "../runtime/env.js";
import { answerUnary, decodeMessage, DEFAULT_DEADLINE_MS, encodeMessage } from "../rpc/serving.js";
import { ANSWER_HEADERS, errorHeaders } from "../rpc/grpc-status.js";

/** TLS server name with which a caller asks for this server. */
export const ENROLMENT_SERVER_NAME = "enrolment.ananta";

/** Time in ms after which a connection accepts no new calls. It is destroyed one call deadline later. */
const OPEN_MS = 10_000;
const REQUEST_BYTES_MAX = 4_096;
/** Rate limit per source address. A server rarely calls, but makes ten calls a second while it awaits an election. */
const CALLS = { perSecond: 20, burst: 40 };
const ADDRESSES_MAX = 4_096;
/** Limits of a connection: calls at a time, and megabytes of HTTP/2's own state. */
const LIMITS = { settings: { maxConcurrentStreams: 8 }, maxSessionMemory: 1 };
/** gRPC message prefix: a one-byte "compressed" flag and a four-byte length. */
const PREFIX_BYTES = 5;

export class UnauthenticatedServer {
  readonly #server = createServer(LIMITS);
  readonly #sessions = new Set<Http2Session>();
  readonly #rates = new Map<string, TokenBucket>();
  readonly #handlers: readonly Handler[];
  readonly #clock: Clock;
  readonly #log: Log;

  constructor(handlers: readonly Handler[], clock: Clock, log: Log) {
    this.#handlers = handlers;
    this.#clock = clock;
    this.#log = log;
    this.#server.on("session", (session) => {
      const address = session.socket.remoteAddress ?? "";
      const timers = [
        setTimeout(() => session.close(), OPEN_MS).unref(),
        setTimeout(() => session.destroy(), OPEN_MS + DEFAULT_DEADLINE_MS).unref(),
      ];
      this.#sessions.add(session);
      session.on("close", () => {
        for (const timer of timers) clearTimeout(timer);
        this.#sessions.delete(session);
      });
      session.on("stream", (stream, headers) => void this.#serve(stream, headers, address));
    });
  }

  accept(socket: Socket): void {
    this.#server.emit("connection", socket);
  }

  stop(): void {
    for (const session of this.#sessions) session.destroy();
  }

  /** Never rejects. */
  async #serve(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, address: string): Promise<void> {
    stream.on("error", () => undefined); // the caller has gone
    const outcome = await this.#answer(stream, headers[":path"] ?? "", address).catch((caught: unknown) =>
      AnantaError.from(caught),
    );
    if (stream.closed || stream.destroyed) return;
    if (outcome instanceof AnantaError) {
      stream.respond(errorHeaders(outcome), { endStream: true });
      return;
    }
    const prefix = Buffer.alloc(PREFIX_BYTES);
    prefix.writeUInt32BE(outcome.length, 1);
    stream.respond(ANSWER_HEADERS, { waitForTrailers: true });
    stream.once("wantTrailers", () => stream.destroyed || stream.sendTrailers({ "grpc-status": "0" }));
    if (stream.writable) stream.end(Buffer.concat([prefix, outcome]));
  }

  async #answer(stream: ServerHttp2Stream, path: string, peer: string): Promise<Uint8Array> {
    const handler = this.#handlers.find(({ method }) => method.path === path);
    if (handler?.kind !== "unary") throw new AnantaError("UNAUTHENTICATED", "this method needs a certificate");
    if (!this.#rateOf(peer).take(this.#clock.nowMs()))
      throw new AnantaError("STAGE_OVERLOADED", `too many calls from ${peer}`, { retryAfterMs: 1_000 });
    const gone = new AbortController();
    stream.once("close", () => gone.abort());
    const request = decodeMessage(handler.method.request, path, await requestOf(stream));
    const call = { peer, identity: null, deadlineMs: DEFAULT_DEADLINE_MS, signal: gone.signal };
    return encodeMessage(handler.method.response, path, await answerUnary(handler, request, call, this.#log));
  }

  #rateOf(address: string): TokenBucket {
    const known = this.#rates.get(address);
    if (known !== undefined) return known;
    if (this.#rates.size >= ADDRESSES_MAX) this.#rates.clear();
    const rate = new TokenBucket(CALLS.perSecond, CALLS.burst);
    this.#rates.set(address, rate);
    return rate;
  }
}

/** Reads the only message of a call. Bytes beyond the limit are not read, so flow control stops their sender. */
function requestOf(stream: ServerHttp2Stream): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    const malformed = (): void =>
      reject(new AnantaError("INVALID_ARGUMENT", `a request is one plain message of up to ${REQUEST_BYTES_MAX} bytes`));
    let bytes = Buffer.alloc(0);
    stream.on("data", (chunk: Buffer) => {
      if (bytes.length + chunk.length <= PREFIX_BYTES + REQUEST_BYTES_MAX) {
        bytes = Buffer.concat([bytes, chunk]);
        return;
      }
      stream.pause();
      malformed();
    });
    stream.once("end", () => {
      const isWhole = bytes.length >= PREFIX_BYTES && bytes.readUInt32BE(1) === bytes.length - PREFIX_BYTES;
      if (isWhole && bytes[0] === 0) resolve(bytes.subarray(PREFIX_BYTES));
      else malformed();
    });
    stream.once("close", malformed);
  });
}
