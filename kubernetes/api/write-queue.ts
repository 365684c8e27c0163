/**
 * Requests to the API server that run beside the passes, so that a slow server delays no change of the site. At most
 * one request waits for each key: the newest. One that fails is repeated, unless its resource has changed or is gone.
 */
import { backOff, type ControllerEnv } from "../pause.js";
import { CONFLICT, hasStatus, messageOf, NOT_FOUND } from "./api.js";

type Send = () => Promise<unknown>;

/** Requests at a time. */
const WRITERS_MAX = 8;

export class WriteQueue {
  readonly #env: ControllerEnv;
  readonly #failure: string;
  readonly #signal: AbortSignal;
  readonly #queues = { first: new Map<string, Send>(), last: new Map<string, Send>() };
  #writers = 0;

  /** `failure` is the log's event for a request that fails. */
  constructor(env: ControllerEnv, failure: string, signal: AbortSignal) {
    this.#env = env;
    this.#failure = failure;
    this.#signal = signal;
  }

  get length(): number {
    return this.#queues.first.size + this.#queues.last.size;
  }

  /** Requests of the rank "last" wait until no other one does. Null withdraws the request of this key and rank. */
  set(key: string, send: Send | null, rank: "first" | "last" = "first"): void {
    this.#queues[rank].delete(key);
    if (send === null) return;
    this.#queues[rank].set(key, send);
    if (this.#writers < WRITERS_MAX) void this.#work();
  }

  async #work(): Promise<void> {
    const { first, last } = this.#queues;
    this.#writers++;
    for (let failures = 0; !this.#signal.aborted;) {
      const queue = first.size > 0 ? first : last;
      const [next] = queue;
      if (next === undefined) break;
      const [key, send] = next;
      queue.delete(key);
      try {
        await send();
        failures = 0;
      } catch (caught) {
        if (hasStatus(caught, CONFLICT, NOT_FOUND)) continue;
        this.#env.log.warn(this.#failure, { resource: key, error: messageOf(caught) });
        if (!queue.has(key)) queue.set(key, send);
        await backOff(this.#env, ++failures, this.#signal);
      }
    }
    this.#writers--;
  }
}
