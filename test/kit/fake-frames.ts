/** Frames on connections of the virtual network, and the two ends of every stream. */
import { AnantaError, type ErrorCode, type ErrorFacts } from "../../lib/core/errors.js";
import type { Identity } from "../../lib/core/identity.js";
import type { MessageStream, StreamListener } from "../../lib/runtime/env.js";
import { StreamInbox } from "../../lib/rpc/stream-inbox.js";
import type { ScheduledEvent } from "./virtual-clock.js";
import type { VirtualProcess } from "./virtual-process.js";

/** Default flow-control window of HTTP/2 in bytes. */
const WINDOW_BYTES = 65_536;
/** Minimum number of consumed bytes that the receiver returns at once. */
const WINDOW_UPDATE_BYTES = 16_384;

export interface WireError {
  readonly code: ErrorCode;
  readonly message: string;
  readonly facts: ErrorFacts;
}

export type Frame =
  | { readonly kind: "open"; readonly streamId: number; readonly path: string; readonly timeoutMs: number | null }
  | { readonly kind: "message"; readonly streamId: number; readonly bytes: Uint8Array }
  /** From the client: its side has ended. From the server: the stream has ended. */
  | { readonly kind: "end"; readonly streamId: number; readonly error: WireError | null }
  | { readonly kind: "cancel"; readonly streamId: number }
  | { readonly kind: "consumed"; readonly streamId: number; readonly byteCount: number }
  | { readonly kind: "fin" };

export const toWire = (error: AnantaError): WireError => ({
  code: error.code,
  message: error.message,
  facts: { ...error.facts },
});
export const fromWire = ({ code, message, facts }: WireError): AnantaError => new AnantaError(code, message, facts);

export const CLIENT = 0;
export const SERVER = 1;
export type End = typeof CLIENT | typeof SERVER;

/** Connection as one of its two processes sees it. */
export interface Endpoint {
  readonly process: VirtualProcess;
  receive(frame: Frame): void;
  /** Called when the connection is lost. All its streams end. */
  lost(reason: string): void;
}

export class Connection {
  readonly ends: readonly [Endpoint, Endpoint];
  readonly open: [boolean, boolean] = [true, true];
  readonly lastArrivalMs: [number, number] = [0, 0];
  readonly held: [Frame[], Frame[]] = [[], []];
  /** Time since which the machine at that end has been lost silently, or null. */
  readonly silentSinceMs: [number | null, number | null] = [null, null];

  /** Address "host:port" of the server. */
  readonly address: string;
  /** Time since which a filter has held a frame of that end, or null. */
  readonly filteredSinceMs: [number | null, number | null] = [null, null];

  constructor(client: Endpoint, server: Endpoint, address: string) {
    this.address = address;
    this.ends = [client, server];
  }

  name(end: End): string {
    return this.ends[end].process.name;
  }
}

/** The part of the virtual network that its channels and servers use. */
export interface FrameNetwork {
  /** Calls exactly one of the callbacks, in the client's process. A cancelled attempt calls none. */
  connect(
    client: Endpoint,
    address: string,
    outcome: { connected(connection: Connection): void; failed(error: AnantaError): void },
  ): ScheduledEvent;
  established(client: Endpoint, server: Endpoint, address: string): Connection;
  unlisten(server: { readonly address: string }): void;
  transmit(connection: Connection, from: End, frame: Frame): void;
  /** Closes the connection from one end. Data sent before still arrives. */
  close(connection: Connection, end: End): void;
}

export function refused(address: string): AnantaError {
  return new AnantaError("UNAVAILABLE", `nothing listens at ${address}`, { address, refused: true });
}

export function deadlineExceeded(path: string): AnantaError {
  return new AnantaError("DEADLINE_EXCEEDED", `no answer on ${path} in time`);
}

// ---- one end of one stream ----

/** Sending with a flow-control window, for both ends. */
class Outflow {
  #unconsumed = 0;
  #blocked = false;

  sent(byteCount: number): boolean {
    this.#unconsumed += byteCount;
    if (this.#unconsumed >= WINDOW_BYTES) this.#blocked = true;
    return !this.#blocked;
  }

  /** Returns true when sending may continue. */
  consumed(byteCount: number): boolean {
    this.#unconsumed -= byteCount;
    if (!this.#blocked || this.#unconsumed >= WINDOW_BYTES / 2) return false;
    this.#blocked = false;
    return true;
  }
}

export abstract class StreamEnd<Out, In> implements MessageStream<Out, In> {
  abstract readonly peer: string;
  readonly identity: Identity | null = null;
  protected readonly inbox: StreamInbox<In>;
  protected readonly process: VirtualProcess;
  protected readonly streamId: number;
  protected readonly path: string;
  readonly #outflow = new Outflow();
  #unreported = 0;

  constructor(process: VirtualProcess, streamId: number, path: string) {
    this.process = process;
    this.streamId = streamId;
    this.path = path;
    this.inbox = new StreamInbox<In>((run) => process.schedule(0, run));
  }

  abstract send(message: Out): boolean;
  abstract end(error?: AnantaError): void;
  protected abstract transmit(frame: Frame): void;

  listen(listener: StreamListener<In>): void {
    this.inbox.listen(listener);
  }

  protected transmitMessage(bytes: Uint8Array): boolean {
    this.transmit({ kind: "message", streamId: this.streamId, bytes });
    return this.#outflow.sent(bytes.length);
  }

  protected consumed(byteCount: number): void {
    this.#unreported += byteCount;
    if (this.#unreported < WINDOW_UPDATE_BYTES) return;
    this.transmit({ kind: "consumed", streamId: this.streamId, byteCount: this.#unreported });
    this.#unreported = 0;
  }

  windowUpdate(byteCount: number): void {
    if (this.#outflow.consumed(byteCount)) this.inbox.drained();
  }
}
