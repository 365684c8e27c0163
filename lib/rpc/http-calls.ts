/**
 * Serves HTTP/1.1 and HTTP/2 on the port of a gRPC server, within that server's limits of connections and memory. A
 * request goes to the handler when its body has arrived.
 */
import type { IncomingHttpHeaders, IncomingMessage, OutgoingHttpHeaders, ServerResponse } from "node:http";
import type { ServerHttp2Stream } from "node:http2";
import type { Socket } from "node:net";
import type { Readable, Writable } from "node:stream";
import { AnantaError } from "../core/errors.js";
import type { Identity } from "../core/identity.js";
import type { Clock, Timer } from "../runtime/env.js";
import { errorAnswer, HttpError } from "./http.js";
import type { HttpAnswer, HttpCall, HttpHandler, HttpHeaders, HttpOutput } from "./http.js";
import { MESSAGE_BYTES_MAX, outOfMemory } from "./serving.js";
import { connectionLimit } from "../runtime/node/connection-limit.js";
import { clientOf, overheadOf } from "./grpc-call-limit.js";
import { Outflow } from "./grpc-outflow.js";
import { whenProtocolKnown } from "./http-protocol.js";
import { createHttpServer, REQUEST_MS } from "../runtime/node/listen.js";
import { type Holding, MEGABYTE, type MemoryLimit } from "./memory-limit.js";

/** Approximate memory of a chunk of a body, however short it is. */
const CHUNK_BYTES = 256;
/** Shared abort reason for all calls. Creating an error per call would capture a stack trace each time. */
const OVER = new AnantaError("CANCELLED", "the call is over");

export interface HttpCallsOptions {
  readonly clock: Clock;
  readonly handler: HttpHandler;
  readonly memory: MemoryLimit;
  /** Registers a call: a stopping server waits for it, then calls `end`. The returned function unregisters it. */
  readonly track: (end: (error: AnantaError) => void) => () => void;
}

/** One request of either version of HTTP. */
interface Transfer {
  readonly method: string;
  readonly target: string;
  readonly headers: IncomingHttpHeaders;
  readonly socket: { readonly remoteAddress?: string | undefined; readonly remotePort?: number | undefined };
  readonly identity: Identity | null;
  readonly input: Readable;
  readonly output: Writable;
  writeHead(status: number, headers: OutgoingHttpHeaders): void;
  /** Drops what waits to be sent, so that the caller sees that the answer is incomplete. */
  abort(): void;
}

export class HttpCalls {
  readonly #options: HttpCallsOptions;
  readonly #server = createHttpServer((request, response) => this.#serveHttp1(request, response));
  /** Connections whose protocol is not known yet. */
  readonly #waiting = new Set<Socket>();
  /** Connections of HTTP/1.1. A client may send requests before it has the answers to earlier ones. */
  readonly #connections = new Map<Socket, { readonly identity: Identity | null; readonly calls: Set<Call> }>();
  #stopping: AnantaError | null = null;

  constructor(options: HttpCallsOptions) {
    this.#options = options;
    this.#server.emit("listening"); // starts the server's checks of request timeouts
  }

  /** Serves the connection if it uses HTTP/1.1, and otherwise calls `http2`. */
  accept(socket: Socket, identity: Identity | null, http2: () => void): void {
    const calls = new Set<Call>();
    this.#waiting.add(socket);
    socket.once("close", () => {
      this.#waiting.delete(socket);
      this.#connections.delete(socket);
      for (const call of calls) call.close();
    });
    whenProtocolKnown(socket, (isHttp1) => {
      this.#waiting.delete(socket);
      if (!isHttp1) {
        http2();
        return;
      }
      if (identity !== null) connectionLimit.promote(socket);
      this.#connections.set(socket, { identity, calls });
      this.#server.emit("connection", socket);
    });
  }

  /** Serves a non-gRPC HTTP/2 stream on one of the gRPC server's connections. */
  serve(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, { socket, identity }: Caller): void {
    const call = this.#start({
      method: String(headers[":method"]),
      target: String(headers[":path"]),
      headers: { host: String(headers[":authority"]), ...headers },
      socket,
      identity,
      input: stream,
      output: stream,
      writeHead: (status, fields) => {
        if (!stream.closed && !stream.destroyed) stream.respond({ ":status": status, ...fields });
      },
      abort: () => void stream.destroy(new Error("the call is cancelled")),
    });
    stream.on("error", () => undefined).once("close", () => call.close());
  }

  /** Refuses new calls with the error. */
  stop(error: AnantaError): void {
    this.#stopping = error;
    for (const socket of this.#waiting) socket.destroy();
  }

  close(): void {
    this.#server.close();
    for (const socket of this.#connections.keys()) socket.destroy();
  }

  #serveHttp1(request: IncomingMessage, response: ServerResponse): void {
    const { socket, method = "", url: target = "", headers } = request;
    const connection = this.#connections.get(socket);
    if (connection === undefined) return; // the connection is closed
    const call = this.#start({
      method,
      target,
      headers,
      socket,
      identity: connection.identity,
      input: request,
      output: response,
      writeHead: (status, fields) => void response.writeHead(status, fields),
      abort: () => void socket.destroy(),
    });
    connection.calls.add(call);
    connectionLimit.countCall(connectionLimit.promote(socket), response);
    response.on("error", () => undefined);
    response.once("close", () => {
      connection.calls.delete(call);
      call.close();
    });
  }

  #start(transfer: Transfer): Call {
    const call = new Call(transfer, this.#options);
    if (this.#stopping !== null) call.answer(errorAnswer(this.#stopping));
    return call;
  }
}

type Caller = Pick<Transfer, "socket" | "identity">;

class Call implements HttpCall {
  readonly method: string;
  readonly target: string;
  readonly peer: string;
  readonly identity: Identity | null;
  body: Uint8Array = new Uint8Array(0);
  readonly #transfer: Transfer;
  readonly #memory: MemoryLimit;
  readonly #holding: Holding;
  readonly #abort = new AbortController();
  readonly #untrack: () => void;
  readonly #requestTimer: Timer;
  #state: "receiving" | "handling" | "streaming" | "over" = "receiving";
  #chunks: Buffer[] = [];
  #bodyBytes = 0;

  constructor(transfer: Transfer, { clock, handler, memory, track }: HttpCallsOptions) {
    const { remoteAddress = "", remotePort = 0 } = transfer.socket;
    this.method = transfer.method;
    this.target = transfer.target;
    this.peer = `${remoteAddress}:${remotePort}`;
    this.identity = transfer.identity;
    this.#transfer = transfer;
    this.#memory = memory;
    this.#holding = memory.open(clientOf(this.identity, remoteAddress), () => this.#cancel());
    this.#untrack = track((error) => this.#stopped(error));
    // The rest of a refused request is read and dropped, because a reset could overtake the answer.
    this.#requestTimer = clock.setTimer(REQUEST_MS, () => this.#cancel());
    transfer.input.on("data", (chunk: Buffer) => this.#received(chunk));
    transfer.input.once("end", () => this.#handle(handler));
    memory.add(this.#holding, overheadOf(transfer.headers));
    if (Number(this.header("content-length")) > MESSAGE_BYTES_MAX) this.answer(errorAnswer(tooLarge()));
  }

  get signal(): AbortSignal {
    return this.#abort.signal;
  }

  header(name: string): string | undefined {
    return this.#transfer.headers[name]?.toString();
  }

  answer({ status, headers, body }: HttpAnswer): void {
    if (this.#state === "streaming" || this.#state === "over") return;
    const bytes = Buffer.from(body);
    if (!this.#memory.add(this.#holding, bytes.length)) return;
    this.#transfer.writeHead(status, { ...headers, "content-length": bytes.length });
    this.#end(this.method === "HEAD" ? undefined : bytes);
  }

  begin(headers: HttpHeaders, drained: () => void): HttpOutput {
    if (this.#state === "handling") {
      this.#state = "streaming";
      this.#transfer.writeHead(200, headers);
      if (this.method === "HEAD") this.#end();
    }
    const outflow = new Outflow(this.#transfer.output, drained, (bytes) => this.#memory.add(this.#holding, bytes));
    return {
      write: (text) => this.#state !== "streaming" || outflow.write(Buffer.from(text)),
      end: () => {
        if (this.#state === "streaming") this.#end();
      },
    };
  }

  /** Frees the call's resources when the answer is sent or can no longer be sent. Safe to call twice. */
  close(): void {
    this.#requestTimer.cancel();
    this.#memory.close(this.#holding);
    this.#over();
  }

  #received(chunk: Buffer): void {
    if (this.#state !== "receiving") return;
    this.#bodyBytes += chunk.length;
    if (this.#bodyBytes > MESSAGE_BYTES_MAX) this.answer(errorAnswer(tooLarge()));
    else if (this.#memory.add(this.#holding, Math.max(CHUNK_BYTES, chunk.length))) this.#chunks.push(chunk);
  }

  #handle(handler: HttpHandler): void {
    this.#requestTimer.cancel();
    if (this.#state !== "receiving") return;
    this.#state = "handling";
    this.body = Buffer.concat(this.#chunks.splice(0));
    if (this.#memory.beginWork(this.#holding)) void handler(this).finally(() => this.#memory.endWork(this.#holding));
    else this.answer(errorAnswer(outOfMemory()));
  }

  #stopped({ code, message, facts }: AnantaError): void {
    if (this.#state === "streaming") this.#cancel();
    else this.answer(errorAnswer(new AnantaError(code, message, { ...facts, lost: this.#state === "handling" })));
  }

  #end(bytes?: Buffer): void {
    this.#transfer.output.end(bytes);
    this.#over();
  }

  #cancel(): void {
    this.#transfer.abort();
    this.close();
  }

  #over(): void {
    this.#state = "over";
    this.#chunks = [];
    this.#untrack();
    this.#abort.abort(OVER);
  }
}

const tooLarge = (): HttpError =>
  new HttpError(413, "INVALID_ARGUMENT", `the body has more than ${MESSAGE_BYTES_MAX / MEGABYTE} MB; divide it`);
