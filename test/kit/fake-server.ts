/** Server side of the virtual network. */
import { AnantaError } from "../../lib/core/errors.js";
import type { Identity } from "../../lib/core/identity.js";
import type { Handler, Log, ServedStream, Server } from "../../lib/runtime/env.js";
import type { HttpHandler } from "../../lib/rpc/http.js";
import {
  DEFAULT_DEADLINE_MS,
  HALF_CLOSE_GRACE_MS,
  answerUnary,
  decodeMessage,
  encodeMessage,
  handlerError,
  handlersByPath,
} from "../../lib/rpc/serving.js";
import {
  type Connection,
  type Endpoint,
  type Frame,
  type FrameNetwork,
  SERVER,
  StreamEnd,
  deadlineExceeded,
  refused,
  toWire,
} from "./fake-frames.js";
import type { ScheduledEvent } from "./virtual-clock.js";
import { type VirtualProcess, never } from "./virtual-process.js";

/** Reason of every aborted call. A new one for each would record a stack. */
const ABORTED = AbortSignal.abort().reason as unknown;

export interface Served {
  readonly handlers: readonly Handler[];
  readonly http: HttpHandler | undefined;
}

export class FakeServer implements Server {
  readonly address: string;
  readonly process: VirtualProcess;
  readonly log: Log;
  readonly handlers: ReadonlyMap<string, Handler>;
  /** Tests call it directly (`virtual-http.ts`). */
  readonly http: HttpHandler | undefined;
  readonly #network: FrameNetwork;
  readonly #connections = new Set<ServerConnection>();
  readonly #released: () => void;
  #stopping: Promise<void> | null = null;
  #finishStop: (() => void) | null = null;
  serving = false;

  constructor(network: FrameNetwork, process: VirtualProcess, address: string, { handlers, http }: Served, log: Log) {
    this.#network = network;
    this.process = process;
    this.address = address;
    this.log = log;
    this.handlers = handlersByPath(handlers);
    this.http = http;
    this.#released = process.hold("server", address);
  }

  get stopping(): boolean {
    return this.#stopping !== null;
  }

  get openStreams(): number {
    let sum = 0;
    for (const connection of this.#connections) sum += connection.openStreams;
    return sum;
  }

  /** Returns null when the server has stopped meanwhile. */
  accept(client: Endpoint, peer: string): Connection | null {
    if (this.stopping) return null;
    const end = new ServerConnection(this.#network, this, peer, client.process.identity, (gone) => {
      this.#connections.delete(gone);
      this.streamOver();
    });
    end.connection = this.#network.established(client, end, this.address);
    this.#connections.add(end);
    return end.connection;
  }

  setServing(serving: boolean): void {
    this.serving = serving;
  }

  stop(graceMs: number): Promise<void> {
    if (this.process.crashed) return never();
    if (this.#stopping !== null) return this.#stopping;
    this.#network.unlisten(this);
    this.#stopping = new Promise<void>((resolve) => {
      const finish = (): void => {
        timer.cancel();
        this.#finishStop = null;
        const error = new AnantaError("UNAVAILABLE", `the server at ${this.address} is stopping`, {
          address: this.address,
        });
        for (const connection of [...this.#connections]) connection.stop(error);
        this.#released();
        resolve();
      };
      const timer = this.process.schedule(graceMs, finish);
      this.#finishStop = finish;
    });
    this.streamOver();
    return this.#stopping;
  }

  /** Called when a stream has ended, for which `stop` may wait. */
  streamOver(): void {
    if (this.#finishStop !== null && this.openStreams === 0) this.process.schedule(0, () => this.#finishStop?.());
  }
}

class ServerConnection implements Endpoint {
  readonly server: FakeServer;
  readonly process: VirtualProcess;
  readonly peer: string;
  readonly identity: Identity | null;
  connection: Connection | null = null;
  readonly #network: FrameNetwork;
  readonly #gone: (self: ServerConnection) => void;
  readonly #streams = new Map<number, ServerStream>();

  constructor(
    network: FrameNetwork,
    server: FakeServer,
    peer: string,
    identity: Identity | null,
    gone: (self: ServerConnection) => void,
  ) {
    this.#network = network;
    this.server = server;
    this.process = server.process;
    this.peer = peer;
    this.identity = identity;
    this.#gone = gone;
  }

  get openStreams(): number {
    return this.#streams.size;
  }

  transmit(frame: Frame): void {
    if (this.connection !== null) this.#network.transmit(this.connection, SERVER, frame);
  }

  receive(frame: Frame): void {
    if (frame.kind === "fin") return;
    if (frame.kind !== "open") {
      this.#streams.get(frame.streamId)?.receive(frame);
      return;
    }
    const handler = this.server.handlers.get(frame.path);
    const refusal = this.server.stopping
      ? refused(this.server.address)
      : handler === undefined
        ? new AnantaError("UNIMPLEMENTED", `no such method: ${frame.path}`)
        : null;
    if (refusal !== null || handler === undefined) {
      this.transmit({ kind: "end", streamId: frame.streamId, error: refusal === null ? null : toWire(refusal) });
      return;
    }
    const stream = new ServerStream(this, handler, frame.streamId, frame.timeoutMs);
    this.#streams.set(frame.streamId, stream);
    stream.start();
  }

  lost(reason: string): void {
    const error = new AnantaError("CANCELLED", `the caller has gone: ${reason}`);
    for (const stream of [...this.#streams.values()]) stream.gone(error);
    this.#gone(this);
  }

  stop(error: AnantaError): void {
    for (const stream of [...this.#streams.values()]) stream.end(error);
    if (this.connection !== null) this.#network.close(this.connection, SERVER);
    this.#gone(this);
  }

  forget(streamId: number): void {
    this.#streams.delete(streamId);
    this.server.streamOver();
  }
}

type StreamFrame = Exclude<Frame, { kind: "open" | "fin" }>;

class ServerStream extends StreamEnd<unknown, unknown> implements ServedStream<unknown, unknown> {
  readonly peer: string;
  override readonly identity: Identity | null;
  readonly #connection: ServerConnection;
  readonly #handler: Handler;
  readonly #released: () => void;
  readonly #abort = new AbortController();
  readonly #deadlineMs: number | null;
  #timer: ScheduledEvent | null = null;
  #over = false;
  #isPaused = false;
  /** Messages and the half-close that wait for the end of a pause. */
  readonly #unread: StreamFrame[] = [];

  constructor(connection: ServerConnection, handler: Handler, streamId: number, timeoutMs: number | null) {
    super(connection.process, streamId, handler.method.path);
    this.#connection = connection;
    this.#handler = handler;
    this.peer = connection.peer;
    this.identity = connection.identity;
    this.#released = connection.process.hold(
      handler.kind === "unary" ? "call" : "stream",
      `${this.path} from ${this.peer}`,
    );
    this.#deadlineMs = timeoutMs ?? (handler.kind === "unary" ? DEFAULT_DEADLINE_MS : null);
  }

  start(): void {
    if (this.#deadlineMs !== null) {
      this.#timer = this.process.schedule(Math.max(0, this.#deadlineMs), () => this.end(deadlineExceeded(this.path)));
    }
    const handler = this.#handler;
    if (handler.kind === "bidi") this.#attempt(() => handler.handle(this));
  }

  send(message: unknown): boolean {
    if (this.#over || this.process.crashed) return true;
    let bytes: Uint8Array;
    try {
      bytes = encodeMessage(this.#handler.method.response, this.path, message);
    } catch (caught) {
      this.end(handlerError(caught, this.path, this.#connection.server.log));
      return true;
    }
    return this.transmitMessage(bytes);
  }

  end(error?: AnantaError): void {
    if (this.#over || this.process.crashed) return;
    this.transmit({ kind: "end", streamId: this.streamId, error: error === undefined ? null : toWire(error) });
    this.#finish();
    this.inbox.closeLater(error ?? null);
  }

  /** Called when the client cancelled or its connection was lost. */
  gone(error: AnantaError): void {
    if (this.#over) return;
    this.#finish();
    this.inbox.close(error);
  }

  setPaused(isPaused: boolean): void {
    this.#isPaused = isPaused;
    if (isPaused || this.#over || this.#unread.length === 0) return;
    this.process.schedule(0, () => {
      while (!this.#isPaused && !this.#over && this.#unread.length > 0) this.#read(this.#unread.shift()!); // not empty
    });
  }

  receive(frame: StreamFrame): void {
    const isInOrder = frame.kind === "message" || frame.kind === "end";
    if (isInOrder && (this.#isPaused || this.#unread.length > 0)) this.#unread.push(frame);
    else this.#read(frame);
  }

  #read(frame: StreamFrame): void {
    switch (frame.kind) {
      case "message": {
        this.#request(frame.bytes);
        return;
      }
      case "end":
        if (this.#handler.kind !== "bidi") return;
        this.inbox.close(null);
        if (!this.#over) this.#timer = this.process.schedule(HALF_CLOSE_GRACE_MS, () => this.end());
        return;
      case "cancel": {
        this.gone(new AnantaError("CANCELLED", "the caller cancelled"));
        return;
      }
      case "consumed": {
        this.windowUpdate(frame.byteCount);
        return;
      }
    }
  }

  protected transmit(frame: Frame): void {
    if (!this.#over && !this.process.crashed) this.#connection.transmit(frame);
  }

  #request(bytes: Uint8Array): void {
    const handler = this.#handler;
    let request: unknown;
    try {
      request = decodeMessage(handler.method.request, this.path, bytes);
    } catch (caught) {
      this.end(AnantaError.from(caught));
      return;
    }
    this.consumed(bytes.length);
    switch (handler.kind) {
      case "bidi": {
        this.inbox.message(request);
        return;
      }
      case "server-stream": {
        this.#attempt(() => handler.handle(request, this));
        return;
      }
      case "unary": {
        const context = {
          peer: this.peer,
          identity: this.identity,
          deadlineMs: this.#deadlineMs ?? DEFAULT_DEADLINE_MS,
          signal: this.#abort.signal,
        };
        answerUnary(handler, request, context, this.#connection.server.log).then(
          (response) => {
            this.send(response);
            this.end();
          },
          (caught: unknown) => this.end(AnantaError.from(caught)),
        );
      }
    }
  }

  #attempt(run: () => void): void {
    try {
      run();
    } catch (caught) {
      this.end(handlerError(caught, this.path, this.#connection.server.log));
    }
  }

  #finish(): void {
    this.#over = true;
    this.#timer?.cancel();
    this.#released();
    this.#connection.forget(this.streamId);
    this.#abort.abort(ABORTED);
  }
}
