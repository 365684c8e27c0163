/** One of the two streams of `dual-stream.ts`. That file defines the invariants, such as (S3), that are cited here. */
import type { AnantaError } from "../core/errors.js";
import type { Channel, MessageStream, Method } from "../runtime/env.js";

/** One of the two streams, as passed to the user. */
export interface ReplicaStream<Out> {
  readonly address: string;
  /** Returns false when the replica reads too slowly. Messages that can wait should then wait for `writable`. */
  send(message: Out): boolean;
  /** True when the latest `send` returned false. */
  readonly isBlocked: boolean;
}

/** Stream to one replica. */
export class Line<Out, In> implements ReplicaStream<Out> {
  readonly address: string;
  readonly #channel: Channel;
  readonly #stream: MessageStream<Out, In>;
  /** Time in ms of the last message, or the end of an announced pause (S7). */
  heardAtMs: number;
  readyAtMs = 0;
  isBlocked = false;
  isOver = false;

  constructor(channel: Channel, method: Method<Out, In>, nowMs: number) {
    this.address = channel.address;
    this.#channel = channel;
    this.#stream = channel.open(method);
    this.heardAtMs = nowMs;
  }

  listen(on: {
    message: (message: In) => void;
    closed: (error: AnantaError | null) => void;
    writable: () => void;
  }): void {
    this.#stream.listen({
      // (S3)
      message: (message) => {
        if (!this.isOver) on.message(message);
      },
      closed: (error) => {
        if (!this.isOver) on.closed(error);
      },
      drained: () => {
        this.isBlocked = false;
        if (!this.isOver) on.writable();
      },
    });
  }

  send(message: Out): boolean {
    if (this.isOver) return false;
    this.isBlocked = !this.#stream.send(message);
    return !this.isBlocked;
  }

  /** Closes the stream. Safe to call twice. */
  close(): void {
    if (this.isOver) return;
    this.isOver = true;
    this.#stream.end();
    this.#channel.close();
  }
}
