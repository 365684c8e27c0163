/**
 * Server side of `Network` over grpc-js. Every call ends with an answer or a typed error, whatever its handler does.
 */
import {
  Metadata,
  Server as GrpcJsServer,
  type ServerDuplexStream,
  type ServerUnaryCall,
  type ServerWritableStream,
  ServerCredentials,
  type sendUnaryData,
} from "@grpc/grpc-js";
import type { Socket } from "node:net";
import { InvariantError } from "../core/assert.js";
import { AnantaError } from "../core/errors.js";
import type { Identity } from "../core/identity.js";
import type {
  CallContext,
  CallerFilter,
  Clock,
  Handler,
  Log,
  ServedStream,
  Server,
  StreamListener,
  Timer,
} from "../runtime/env.js";
import type { HttpHandler } from "./http.js";
import {
  DEFAULT_DEADLINE_MS,
  HALF_CLOSE_GRACE_MS,
  answerUnary,
  decodeMessage,
  encodeMessage,
  handlerError,
  handlersByPath,
  outOfMemory,
} from "./serving.js";
import { StreamInbox } from "./stream-inbox.js";
import { type HostPort, bindError, formatHostPort } from "../runtime/node/address.js";
import { connectionLimit } from "../runtime/node/connection-limit.js";
import { CallLimit, type Hold } from "./grpc-call-limit.js";
import { Callers, callerOf } from "./grpc-callers.js";
import { KEEPALIVE_OPTIONS } from "./grpc-channel.js";
import { filterStreams, interceptConnections, limitDeadlines, withListeners } from "./grpc-hooks.js";
import { Outflow, asBuffer, asIs } from "./grpc-outflow.js";
import { orderedEnd, statusOf, wantsOrderedEnd } from "./grpc-status.js";
import { HttpCalls } from "./http-calls.js";
import { isGrpc } from "./http-protocol.js";
import type { PublicServices } from "./public-services.js";
import type { TlsOptions } from "../tls/certificate-store.js";
import { TlsListener } from "../tls/tls-listener.js";

/** Time in ms for the last statuses to reach their callers before connections are closed. */
const FAREWELL_MS = 250;

/** Time in ms between the end of a cancelled call's reading side and its "cancelled" event: a few event-loop turns. */
const CANCEL_FOLLOWS_END_MS = 50;

type UnaryHandler = Extract<Handler, { kind: "unary" }>;
type UnaryCall = ServerUnaryCall<Uint8Array, Uint8Array>;
type StreamCall = ServerWritableStream<Uint8Array, Uint8Array> | ServerDuplexStream<Uint8Array, Uint8Array>;

export interface GrpcServerOptions {
  readonly clock: Clock;
  readonly log: Log;
  readonly handlers: readonly Handler[];
  readonly unauthenticatedHandlers?: readonly Handler[] | undefined;
  readonly filter?: CallerFilter | undefined;
  readonly publicServices: PublicServices | null;
  /** Null: plain text only. */
  readonly tls: TlsOptions | null;
  /** Handler of requests that are not gRPC. Default: they are refused. */
  readonly http?: HttpHandler | null;
  /** Memory in bytes for the calls of all clients. Default: an eighth of what the process may use. */
  readonly callBytesMax?: number;
}

export class GrpcServer implements Server {
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #server: GrpcJsServer;
  readonly #publicServices: PublicServices | null;
  readonly #calls: CallLimit;
  readonly #callers: Callers;
  readonly #http: HttpCalls | null;
  readonly #listener: TlsListener | null;
  /** Functions that end the open calls. */
  readonly #open = new Set<(error: AnantaError) => void>();
  #address = "";
  #stopping: Promise<void> | null = null;
  #allOver: (() => void) | null = null;

  constructor(options: GrpcServerOptions) {
    const { clock, log, handlers, publicServices, tls, http = null, callBytesMax } = options;
    this.#clock = clock;
    this.#log = log;
    this.#publicServices = publicServices;
    const bidiPaths = handlers.flatMap(({ kind, method }) => (kind === "bidi" ? [method.path] : []));
    this.#calls = new CallLimit(log, new Set(bidiPaths), callBytesMax);
    const { memory } = this.#calls;
    this.#http = http && new HttpCalls({ clock, handler: http, memory, track: (end) => this.#track(end) });
    this.#callers = new Callers(this.#calls, this.#http);
    this.#server = withListeners(new GrpcJsServer(KEEPALIVE_OPTIONS), (server) => {
      // With TLS, `TlsListener` has counted the connection and called `#accept`.
      if (tls === null) {
        interceptConnections(server, (socket, http2) => this.#accept(socket, null, http2));
        server.prependListener("connection", (socket: Socket) => connectionLimit.admit(socket));
      }
      server.on("error", () => undefined); // one connection could not be accepted; `bind` reports its own errors
      this.#callers.watch(server);
      limitDeadlines(server);
      filterStreams(server, (headers) => http === null || isGrpc(headers));
    });
    for (const [path, handler] of handlersByPath(handlers)) this.#register(path, handler);
    publicServices?.addTo(this.#server);
    this.#listener = tls === null ? null : this.#createListener(tls, options);
  }

  get address(): string {
    return this.#address;
  }

  #createListener(tls: TlsOptions, { unauthenticatedHandlers = [], filter }: GrpcServerOptions): TlsListener {
    const injector = this.#server.createConnectionInjector(ServerCredentials.createInsecure());
    const accept = (socket: Socket, identity: Identity | null): void =>
      this.#accept(socket, identity, () => this.#callers.admit(injector, socket, identity));
    return new TlsListener({ ...tls, clock: this.#clock, log: this.#log, accept, unauthenticatedHandlers, filter });
  }

  #accept(socket: Socket, identity: Identity | null, http2: () => void): void {
    if (this.#http === null) http2();
    else this.#http.accept(socket, identity, http2);
  }

  async bind(wanted: HostPort): Promise<void> {
    if (this.#listener !== null) {
      this.#address = formatHostPort(wanted.host, await this.#listener.listen(wanted));
      return;
    }
    const address = formatHostPort(wanted.host, wanted.port);
    const port = await new Promise<number>((resolve, reject) => {
      this.#server.bindAsync(address, ServerCredentials.createInsecure(), (error, bound) => {
        if (error === null) resolve(bound);
        else reject(bindError(address, error));
      });
    });
    this.#address = formatHostPort(wanted.host, port);
  }

  setServing(serving: boolean): void {
    this.#publicServices?.setServing(serving);
  }

  stop(graceMs: number): Promise<void> {
    this.#stopping ??= this.#stop(graceMs);
    return this.#stopping;
  }

  async #stop(graceMs: number): Promise<void> {
    this.setServing(false);
    this.#listener?.stop();
    this.#http?.stop(this.#stoppingError());
    const closed: PromiseWithResolvers<void> = Promise.withResolvers();
    this.#server.tryShutdown(() => closed.resolve());
    const callsOver: PromiseWithResolvers<void> = Promise.withResolvers();
    this.#allOver = callsOver.resolve;
    if (this.#open.size > 0) await this.#within(graceMs, callsOver.promise);
    for (const end of [...this.#open]) end(this.#stoppingError());
    await this.#within(FAREWELL_MS, closed.promise);
    this.#server.forceShutdown();
    this.#http?.close();
  }

  async #within(ms: number, promise: Promise<void>): Promise<void> {
    const timeout: PromiseWithResolvers<void> = Promise.withResolvers();
    const timer = this.#clock.setTimer(ms, timeout.resolve);
    await Promise.race([promise, timeout.promise]);
    timer.cancel();
  }

  #stoppingError(): AnantaError {
    return new AnantaError("UNAVAILABLE", `the server at ${this.#address} is stopping`, { address: this.#address });
  }

  #track(end: (error: AnantaError) => void): () => void {
    this.#open.add(end);
    return () => {
      if (this.#open.delete(end) && this.#open.size === 0) this.#allOver?.();
    };
  }

  #register(path: string, handler: Handler): void {
    switch (handler.kind) {
      case "unary": {
        const serve = (call: UnaryCall, answer: sendUnaryData<Uint8Array>): void => this.#unary(handler, call, answer);
        this.#server.register(path, serve, asBuffer, asIs, "unary");
        return;
      }
      case "server-stream": {
        const serve = (call: ServerWritableStream<Uint8Array, Uint8Array>): void => {
          const stream = this.#openStream(handler, call);
          this.#attempt(stream, handler, () => {
            handler.handle(decodeMessage(handler.method.request, path, call.request), stream);
          });
        };
        this.#server.register(path, serve, asBuffer, asIs, "serverStream");
        return;
      }
      case "bidi": {
        const serve = (call: ServerDuplexStream<Uint8Array, Uint8Array>): void => {
          const stream = this.#openStream(handler, call);
          this.#attempt(stream, handler, () => handler.handle(stream));
        };
        this.#server.register(path, serve, asBuffer, asIs, "bidi");
      }
    }
  }

  #openStream(handler: Handler, call: StreamCall): ServerStream {
    let over: (() => void) | null = null;
    const hold = this.#calls.of(call.metadata);
    const stream = new ServerStream(this.#clock, this.#log, handler, call, hold, () => over?.());
    over = this.#track((error) => stream.end(error));
    return stream;
  }

  #attempt(stream: ServerStream, handler: Handler, run: () => void): void {
    if (this.#stopping !== null) {
      stream.end(this.#stoppingError());
      return;
    }
    try {
      run();
    } catch (caught) {
      stream.end(handlerError(caught, handler.method.path, this.#log));
    }
  }

  #unary(handler: UnaryHandler, call: UnaryCall, answer: sendUnaryData<Uint8Array>): void {
    const { path, request: requestCodec, response: responseCodec } = handler.method;
    const context = new UnaryContext(call);
    let isOver = false;
    /** Ends the call. Later invocations do nothing. */
    const finish = (error: AnantaError | null, bytes?: Uint8Array): void => {
      if (isOver) return;
      isOver = true;
      timer?.cancel();
      untrack();
      if (error !== null) answer(statusOf(error));
      else if (this.#calls.of(call.metadata)(bytes?.length ?? 0)) answer(null, bytes);
      context.abort();
    };
    const untrack = this.#track((error) => finish(error));
    const timer = context.hasDeadline
      ? null // grpc-js enforces the caller's deadline
      : this.#clock.setTimer(DEFAULT_DEADLINE_MS, () => {
          finish(new AnantaError("DEADLINE_EXCEEDED", `no answer on ${path} in time`, { path }));
        });
    call.on("cancelled", () => finish(new AnantaError("CANCELLED", "the caller has gone")));
    if (this.#stopping !== null) {
      finish(this.#stoppingError());
      return;
    }
    let request: unknown;
    try {
      request = decodeMessage(requestCodec, path, call.request);
    } catch (caught) {
      finish(AnantaError.from(caught));
      return;
    }
    const handled = this.#calls.handling(call.metadata);
    if (handled === null) {
      finish(outOfMemory());
      return;
    }
    answerUnary(handler, request, context, this.#log)
      .then((response) => {
        handled();
        if (!isOver) finish(null, encodeMessage(responseCodec, path, response));
      })
      .catch((caught: unknown) => {
        handled();
        // Errors of `answerUnary` are typed and logged already. Any other error means that the answer could not be
        // encoded.
        finish(caught instanceof AnantaError ? caught : handlerError(caught, path, this.#log));
      });
  }
}

class UnaryContext implements CallContext {
  readonly peer: string;
  readonly deadlineMs: number;
  readonly hasDeadline: boolean;
  readonly #metadata: Metadata;
  #abort: AbortController | null = null;
  #aborted = false;

  constructor(call: UnaryCall) {
    this.peer = call.getPeer();
    this.#metadata = call.metadata;
    const deadline = Number(call.getDeadline());
    this.hasDeadline = Number.isFinite(deadline);
    this.deadlineMs = this.hasDeadline ? Math.max(0, deadline - Date.now()) : DEFAULT_DEADLINE_MS;
  }

  get identity(): Identity | null {
    return callerOf(this.#metadata);
  }

  /** Created on first use, because most handlers do not need it. */
  get signal(): AbortSignal {
    this.#abort ??= new AbortController();
    if (this.#aborted) this.#abort.abort();
    return this.#abort.signal;
  }

  abort(): void {
    this.#aborted = true;
    this.#abort?.abort();
  }
}

/** Cache of the last encoded message, so that a message sent to several streams in a row is encoded only once. */
let latest: { readonly handler: Handler; readonly message: unknown; readonly bytes: Uint8Array } | null = null;

function encodedOnce(handler: Handler, message: unknown): Uint8Array {
  if (latest !== null && latest.message === message && latest.handler === handler) return latest.bytes;
  const { response, path } = handler.method;
  const bytes = encodeMessage(response, path, message);
  latest = { handler, message, bytes };
  return bytes;
}

class ServerStream implements ServedStream<unknown, unknown> {
  readonly peer: string;
  readonly identity: Identity | null;
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #handler: Handler;
  readonly #call: StreamCall;
  readonly #outflow: Outflow;
  readonly #inbox: StreamInbox<unknown>;
  readonly #whenOver: () => void;
  #halfCloseTimer: Timer | null = null;
  #isOver = false;
  #listening = false;

  constructor(clock: Clock, log: Log, handler: Handler, call: StreamCall, hold: Hold, whenOver: () => void) {
    this.peer = call.getPeer();
    this.identity = callerOf(call.metadata);
    this.#clock = clock;
    this.#log = log;
    this.#handler = handler;
    this.#call = call;
    this.#outflow = new Outflow(call, () => this.#inbox.drained(), hold);
    this.#inbox = new StreamInbox((run) => clock.nextTurn(run));
    this.#whenOver = whenOver;
    // Also emitted after we ended the call.
    call.on("cancelled", () => {
      if (this.#isOver) return;
      this.#finish();
      this.#inbox.close(new AnantaError("CANCELLED", "the caller cancelled or has gone"));
    });
  }

  /** Starts reading. Until then, messages stay at the caller, limited by the flow-control window. */
  listen(listener: StreamListener<unknown>): void {
    this.#inbox.listen(listener);
    if (this.#listening || this.#handler.kind !== "bidi") return;
    this.#listening = true;
    const call = this.#call as ServerDuplexStream<Uint8Array, Uint8Array>;
    const { path, request } = this.#handler.method;
    call.on("data", (bytes: Uint8Array) => {
      if (this.#inbox.closed) return;
      try {
        this.#inbox.message(decodeMessage(request, path, bytes));
      } catch (caught) {
        if (caught instanceof InvariantError) throw caught;
        this.end(handlerError(caught, path, this.#log));
      }
    });
    // A cancelled call ends its reading side first and emits "cancelled" a little later.
    call.on("end", () => {
      if (this.#isOver) return;
      call.sendMetadata(new Metadata()); // makes grpc-js notice the cancellation
      this.#halfCloseTimer = this.#clock.setTimer(CANCEL_FOLLOWS_END_MS, () => {
        if (this.#isOver) return;
        this.#inbox.close(null);
        if (!this.#isOver) this.#halfCloseTimer = this.#clock.setTimer(HALF_CLOSE_GRACE_MS, () => this.end());
      });
    });
  }

  setPaused(isPaused: boolean): void {
    if (this.#handler.kind !== "bidi") return;
    const call = this.#call as ServerDuplexStream<Uint8Array, Uint8Array>;
    if (!isPaused) {
      call.resume();
      return;
    }
    // A paused stream would read 16 messages ahead, of up to 4 MB each, which `CallLimit` does not count.
    (call as unknown as { _readableState: { highWaterMark: number } })._readableState.highWaterMark = 1;
    call.pause();
  }

  send(message: unknown): boolean {
    if (this.#isOver) return true;
    let bytes: Uint8Array;
    try {
      bytes = encodedOnce(this.#handler, message);
    } catch (caught) {
      this.end(handlerError(caught, this.#handler.method.path, this.#log));
      return true;
    }
    return this.#outflow.write(bytes);
  }

  end(error?: AnantaError): void {
    if (this.#isOver) return;
    this.#finish();
    if (error === undefined) this.#call.end();
    else if (wantsOrderedEnd(this.#call.metadata)) this.#call.end(orderedEnd(error));
    else this.#call.emit("error", statusOf(error)); // grpc-js sends the status after the queued messages
    this.#inbox.closeLater(error ?? null);
  }

  #finish(): void {
    this.#isOver = true;
    this.#halfCloseTimer?.cancel();
    this.#whenOver();
  }
}
