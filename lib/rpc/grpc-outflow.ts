/**
 * Flow control of a sending stream by the bytes that were not yet passed to the connection. grpc-js itself counts
 * messages (16) of any size, so that a burst of small ones would look like a slow reader.
 */
import type { Writable } from "node:stream";

/** Number of queued bytes at which the stream is blocked. HTTP/2's window can hold another 64 kB. */
const BLOCKED_BYTES = 65_536;
const DRAINED_BYTES = BLOCKED_BYTES / 2;
/** Overhead in bytes of a queued message. */
const MESSAGE_BYTES = 64;

export class Outflow {
  readonly #stream: Writable;
  readonly #drained: () => void;
  readonly #hold: (byteCount: number) => void;
  #queuedBytes = 0;
  #blocked = false;

  /** `hold` is called with each change in the number of queued bytes, for memory accounting. */
  constructor(stream: Writable, drained: () => void, hold: (byteCount: number) => void = () => {}) {
    this.#hold = hold;
    this.#stream = stream;
    this.#drained = drained;
  }

  /** Writes a message. Returns false when the peer reads too slowly; `drained` follows. */
  write(bytes: Uint8Array): boolean {
    const cost = bytes.length + MESSAGE_BYTES;
    this.#queuedBytes += cost;
    this.#stream.write(bytes, (error) => {
      this.#queuedBytes -= cost;
      this.#hold(-cost);
      // After an error, each further write would fail at once, and keep the event loop from reporting the end.
      if (error || !this.#blocked || this.#queuedBytes >= DRAINED_BYTES) return;
      this.#blocked = false;
      this.#drained();
    });
    this.#hold(cost);
    if (this.#queuedBytes >= BLOCKED_BYTES) this.#blocked = true;
    return !this.#blocked;
  }
}

/** `Buffer` view of the same memory. */
export const asBuffer = (bytes: Uint8Array): Buffer => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
export const asIs = (bytes: Buffer): Uint8Array => bytes;
