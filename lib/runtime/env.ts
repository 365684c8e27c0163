/**
 * Environment of a Manager, MUX or Host Agent: time, randomness, network, disk and log. The factories
 * `createManager(env, config)`, `createMux(env, config)` and `createAgent(env, config)` use only their `Env`. Many of
 * each can therefore run in one process on virtual time, from one seed.
 *
 * There are two implementations: `lib/runtime/node/` (real) and `test/kit/` (virtual). A crash is an environment that
 * never calls back again.
 */
import type { AbstractBatchOptions, AbstractLevel } from "abstract-level";
import type { AnantaError } from "../core/errors.js";
import type { IpAddress } from "../core/brands.js";
import type { Identity } from "../core/identity.js";
import type { Random } from "../core/random.js";
import type { HttpHandler } from "../rpc/http.js";
import type { ReportedManagers } from "../control/manager-list.js";

export interface Env {
  readonly clock: Clock;
  /** Seeded generator. Call `fork()` once per component. */
  readonly random: Random;
  /** Random bytes for ids and keys: unpredictable in the real environment, drawn from the seed in a simulation. */
  entropy(byteCount: number): Uint8Array;
  readonly network: Network;
  readonly datagrams: DatagramNetwork;
  readonly services: ServiceNetwork;
  readonly disk: Disk;
  readonly log: Log;
  /** Returns the time in ms since 1970 when the certificate of this process expires; 0: it has none. */
  certificateExpiresAtMs(): number;
  /** Returns the total validity period of the process's certificate in ms; 0: it has none. */
  certificateLifetimeMs(): number;
  /** Returns the CPU time in ms that this process has used. */
  cpuMs(): number;
  /** Stores the list of Managers for later starts. Absent unless the process runs on a server that joined a site. */
  readonly rememberManagers?: (managers: ReportedManagers) => void;
  /** Passes on the site's CA certificate (PEM) that a Manager sent. Absent if `rememberManagers` is. */
  readonly announceCa?: (certificate: string) => void;
  /** Stores the site's feature level for later starts. Absent if `rememberManagers` is. */
  readonly rememberLevel?: (featureLevel: number) => void;
  /** Cluster epoch of the stored list of Managers when this process started. */
  readonly rememberedEpoch?: number;
}

// ---- time ----

export interface Clock {
  /** Monotonic time in ms with a fraction, from an arbitrary origin. */
  nowMs(): number;
  /** Time in ms that aligns periodic work with that of other processes when it is added to `nowMs`. Default: 0. */
  readonly phaseMs?: number;
  /** Milliseconds since 1970. It may jump: use it for audit and display only. */
  wallMs(): number;
  /** Calls back once after `delayMs` >= 0, unless cancelled. */
  setTimer(delayMs: number, callback: () => void): Timer;
  /** Calls back once in a later event-loop turn, after waiting I/O has been handled (setImmediate). */
  nextTurn(callback: () => void): Timer;
}

export interface Timer {
  /** Cancels the timer. Safe to call at any time, also twice or after the timer fired. */
  cancel(): void;
}

export const sleep = (clock: Pick<Clock, "setTimer">, ms: number): Promise<void> =>
  new Promise((resolve) => void clock.setTimer(ms, resolve));

// ---- messages between processes ----

export interface Codec<T> {
  encode(message: T): Uint8Array;
  /** Throws for bytes that are not a `T`. The result must not refer to the input buffer, which is reused. */
  decode(bytes: Uint8Array): T;
}

/** One RPC method, as generated from `proto/`. `path` is "/package.Service/Method". */
export interface Method<Request, Response> {
  readonly path: string;
  readonly kind: "unary" | "server-stream" | "bidi";
  readonly request: Codec<Request>;
  readonly response: Codec<Response>;
}

/**
 * One end of a stream of messages. It has one listener. Events before `listen` are buffered and delivered in order.
 * The listener is never called from inside `listen`, `send` or `end` of its own stream.
 */
export interface MessageStream<Out, In> {
  /**
   * Sends one message. Returns false when the peer reads too slowly: hold further messages until `drained` (messages
   * sent before that are queued). After the stream has ended it does nothing and returns true.
   */
  send(message: Out): boolean;
  listen(listener: StreamListener<In>): void;
  /**
   * Ends this side. Safe to call twice.
   *
   * On the serving side the stream is over, with the error's code for the caller if one is given. On the calling side
   * an error cancels the call: the server gets CANCELLED and our own listener gets the error. Without an error it is a
   * half-close: the server gets `closed(null)` and may still answer until it ends its side, which happens automatically
   * after one second.
   */
  end(error?: AnantaError): void;
  /** Address of the other end, "address:port", for logs. */
  readonly peer: string;
  /** Identity of the caller, from its certificate. Null on the calling side, and for a connection in plain text. */
  readonly identity: Identity | null;
}

/** Serving end of a stream with messages in both directions. */
export interface ServedStream<Out, In> extends MessageStream<Out, In> {
  /**
   * Stops or continues reading. While paused, the listener gets no message and no half-close, and flow control soon
   * blocks the caller. Sending, `drained`, and other streams of the connection are not affected.
   */
  setPaused(isPaused: boolean): void;
}

/** Calling end of a server-streaming call. */
export interface SubscribedStream<In> extends MessageStream<never, In> {
  /** Stops or continues reading, after `listen`. While paused, flow control soon blocks the server. */
  setPaused(isPaused: boolean): void;
}

export interface StreamListener<In> {
  message(message: In): void;
  /**
   * Called once, as the last event. `error` is null when the stream ended without an error: by the peer, or on the
   * serving side by ourselves.
   */
  closed(error: AnantaError | null): void;
  /** Called when `send` may continue after it returned false. */
  drained?(): void;
}

export interface CallContext {
  readonly peer: string;
  /** Identity of the caller, from its certificate; null: the connection is in plain text. */
  readonly identity: Identity | null;
  /** Time left for the answer in ms. A default applies when the caller set none. */
  readonly deadlineMs: number;
  /** Aborted when the caller has gone or the deadline passed. */
  readonly signal: AbortSignal;
}

/**
 * Implementation of one method on a server. Handlers may throw `AnantaError`; anything else becomes INTERNAL and is
 * logged.
 */
export type Handler =
  | {
      readonly kind: "unary";
      readonly method: Method<unknown, unknown>;
      handle(request: unknown, call: CallContext): Promise<unknown>;
    }
  | {
      readonly kind: "server-stream";
      readonly method: Method<unknown, unknown>;
      handle(request: unknown, stream: MessageStream<unknown, never>): void;
    }
  | {
      readonly kind: "bidi";
      readonly method: Method<unknown, unknown>;
      handle(stream: ServedStream<unknown, unknown>): void;
    };

/** Typed constructors of `Handler`s. Message types are erased only here. */
export function unary<Request, Response>(
  method: Method<Request, Response>,
  handle: (request: Request, call: CallContext) => Promise<Response>,
): Handler {
  return { kind: "unary", method, handle };
}

export function serverStream<Request, Response>(
  method: Method<Request, Response>,
  handle: (request: Request, stream: MessageStream<Response, never>) => void,
): Handler {
  return { kind: "server-stream", method, handle };
}

export function bidi<Request, Response>(
  method: Method<Request, Response>,
  handle: (stream: ServedStream<Response, Request>) => void,
): Handler {
  return { kind: "bidi", method, handle };
}

export interface Network {
  /**
   * Serves the handlers at "host:port". Rejects with FAILED_PRECONDITION when the port is taken. In the real network,
   * `publicServices` are listed by gRPC reflection and reported by the health service.
   */
  serve(address: string, handlers: readonly Handler[], options?: ServeOptions): Promise<Server>;
  /** Creates a client connection. It opens on first use and reopens with a back-off of at most `reconnectMaxMs`. */
  connect(address: string, options?: ConnectOptions): Channel;
  /** Reports whether a process listens at "host:port", without sending data. Never rejects. */
  probe(address: string, timeoutMs: number): Promise<Reach>;
}

/** `refused`: the peer reports that the port is closed. `silent`: no answer in time, or no route. */
export type Reach = "listening" | "refused" | "silent";

/** Connections to services that are not Ananta processes, for health checks. */
export interface ServiceNetwork {
  /** Returns the IP addresses of a host name, IPv4 first. Rejects with NOT_FOUND or UNAVAILABLE. */
  resolve(hostName: string, timeoutMs: number): Promise<readonly IpAddress[]>;
  /** Opens a connection. Events follow later, never from inside this call, and none after `end`. */
  open(target: ServiceTarget, events: ConnectionEvents): ServiceConnection;
}

export interface ServiceTarget {
  readonly address: IpAddress;
  readonly port: number;
  /** Null: plain TCP. Certificates are not verified. `serverName` is sent in the handshake; null: none. */
  readonly tls: { readonly serverName: string | null } | null;
}

export interface ConnectionEvents {
  /** The TCP connection is open; a TLS handshake may follow. */
  connected(): void;
  /** Bytes may be sent. */
  ready(): void;
  received(bytes: Uint8Array): void;
  /** Last event. `reason` is null if the service closed the connection normally. */
  closed(reason: string | null): void;
}

export interface ServiceConnection {
  send(bytes: Uint8Array): void;
  /** Closes the connection. Safe to call twice. */
  end(): void;
}

export interface ServeOptions {
  /** Full names of services shown by gRPC reflection and health, for example "ananta.v1.Snat". */
  readonly publicServices?: readonly string[];
  /** Unary handlers for TLS clients without a certificate. Those clients can reach no other handler. */
  readonly unauthenticatedHandlers?: readonly Handler[];
  /** Answers requests on the same port that are not gRPC. Default: they are refused. */
  readonly http?: HttpHandler;
  /** Default: every valid certificate is accepted, and `Identity.key` is not set. */
  readonly filter?: CallerFilter | undefined;
}

/** Additional check that can refuse a caller even though its certificate is valid. */
export interface CallerFilter {
  /** Returns the reason for refusing the caller, or null to accept it. */
  refusal(identity: Identity): string | null;
  /** Calls `listener` when open connections should be checked again. */
  onChange(listener: () => void): void;
}

export interface Server {
  /** Bound address, "host:port". Port 0 requests a free port. */
  readonly address: string;
  /** Sets the state that the health service reports for all services. */
  setServing(serving: boolean): void;
  /** Refuses new calls, waits up to `graceMs` for open ones, then ends them. */
  stop(graceMs: number): Promise<void>;
}

export interface ConnectOptions {
  /** Maximum pause in ms before reconnecting. Default 1,000. */
  readonly reconnectMaxMs?: number;
  /** True creates a separate connection, which no other channel to the same address shares. */
  readonly dedicated?: boolean;
}

export interface Channel {
  readonly address: string;
  /**
   * Rejects with the server's code, with UNAVAILABLE (`facts.refused` is true when the port is closed) or with
   * DEADLINE_EXCEEDED.
   */
  call<Request, Response>(
    method: Method<Request, Response>,
    request: Request,
    options: { readonly deadlineMs: number },
  ): Promise<Response>;
  /** Opens a stream, which can be used immediately. An unreachable peer closes it (`facts.refused` as above). */
  open<Request, Response>(method: Method<Request, Response>): MessageStream<Request, Response>;
  /** Opens a server-streaming call. */
  subscribe<Request, Response>(method: Method<Request, Response>, request: Request): SubscribedStream<Response>;
  /**
   * Connects now if not connected, so that the first stream does not wait for a handshake. The result is not reported.
   */
  connect(): void;
  /**
   * True while a TLS handshake with the address is in progress. The peer has answered and is only slow: a new
   * connection would cost both sides the same work again.
   */
  isHandshaking(): boolean;
  close(): void;
}

// ---- datagrams (UDP) ----

export interface DatagramNetwork {
  /** Binds "host:port". Rejects with FAILED_PRECONDITION when the port is taken. */
  bind(address: string): Promise<DatagramSocket>;
}

export interface DatagramSocket {
  readonly address: string;
  /** Sends a datagram, which may be lost. The bytes are copied before `send` returns. */
  send(bytes: Uint8Array, to: string): void;
  /**
   * Number of received datagrams that the system dropped since the socket was bound because its buffer was full; 0
   * where the system does not report it.
   */
  lost(): number;
  /** Sets the only listener. `bytes` are valid only during the call. */
  listen(listener: (bytes: Uint8Array, from: string) => void): void;
  close(): void;
}

// ---- disk ----

/** Ordered key-value store for everything durable. Tests inject faults below it and below our checksums. */
export type Store = AbstractLevel<string | Buffer | Uint8Array, Uint8Array, Uint8Array>;

/** Write option that abstract-level's types lack: LevelDB calls fsync before the promise resolves. */
export const SYNCED: { readonly sync: true } & AbstractBatchOptions<Uint8Array, Uint8Array> = { sync: true };

/**
 * Checks a store that has just been opened. Before it deletes damaged records, the check calls `keepCopy`, which
 * preserves the store's files as they were before this start.
 */
export type StoreCheck = (store: Store, keepCopy: (reason: string) => Promise<void>) => Promise<void>;

export interface Disk {
  /**
   * Opens the store in `folder`, or creates it; keys and values are bytes. Rejects with STORAGE_LOCKED when another
   * process uses it, with STORAGE_FAILED when it cannot be read, and with STORAGE_DAMAGED when it cannot be opened. If
   * `check` rejects, the store is closed again.
   */
  openStore(folder: string, check?: StoreCheck): Promise<Store>;
  /**
   * Opens a file for reading and writing. Creates it if absent, and makes its folder entry durable. With "read" the
   * file must exist, and may be on a read-only file system.
   */
  openFile(path: string, access?: "read"): Promise<DiskFile>;
  /** Creates the folder and its parents. */
  makeFolder(path: string): Promise<void>;
  /** Names in the folder; empty when the folder does not exist. */
  list(folder: string): Promise<readonly string[]>;
  remove(path: string): Promise<void>;
  /** Free bytes in the file system of `path`. */
  freeBytes(path: string): Promise<number>;
}

export interface DiskFile {
  /** Returns an id that stays the same while the file exists, and differs for a copy of the file. */
  identity(): Promise<string>;
  size(): Promise<number>;
  /** Returns fewer bytes than requested at the end of the file. */
  readAt(offset: number, byteCount: number): Promise<Uint8Array>;
  writeAt(offset: number, bytes: Uint8Array): Promise<void>;
  /** Resolves when all earlier writes are durable (fdatasync). After a failure the process must stop. */
  sync(): Promise<void>;
  close(): Promise<void>;
}

// ---- log ----

export type LogFields = Readonly<Record<string, string | number | boolean | null | undefined>>;

/** Log lines are events: a short constant sentence with fields. Tests use them as traces, so they must be precise. */
export interface Log {
  debug(event: string, fields?: LogFields): void;
  info(event: string, fields?: LogFields): void;
  warn(event: string, fields?: LogFields): void;
  error(event: string, fields?: LogFields): void;
  /** Returns a log that adds `fields` to every line. */
  with(fields: LogFields): Log;
}
