/**
 * Writes to the API server, run in the background so that a slow server delays no reconciliation of the site. At most
 * one request waits for each key: the newest. One that fails is repeated, unless its resource has changed or is gone.
 *
 * A policy or a webhook may refuse or delay all writes in one namespace. Namespaces are therefore served round-robin,
 * and none gets all writers. Each retries its failed requests one at a time, in parallel with its new requests.
 */
import { backOff, type ControllerEnv, pause } from "../pause.js";
import { CONFLICT, hasStatus, messageOf, NOT_FOUND, retryAfterMsOf } from "./api.js";

type Send = () => Promise<unknown>;
type Rank = "first" | "last";

/** Maximum number of concurrent first attempts, in total and per namespace. */
const WRITERS_MAX = 32;
const NAMESPACE_WRITERS_MAX = 8;

interface Request {
  readonly key: string;
  readonly rank: Rank;
  readonly send: Send;
  failures: number;
}

/** The waiting requests of one namespace. */
interface NamespaceQueue extends Readonly<Record<Rank | "failed", Set<Request>>> {
  writers: number;
  isRepeating: boolean;
}

export class WriteQueue {
  readonly #env: ControllerEnv;
  readonly #failure: string;
  readonly #signal: AbortSignal;
  /** Requests that wait or run, by key. */
  readonly #newest = { first: new Map<string, Request>(), last: new Map<string, Request>() };
  /** Queues by namespace, in round-robin order. */
  readonly #queues = new Map<string, NamespaceQueue>();
  #writers = 0;

  /** `failure` is the message to log when a request fails. */
  constructor(env: ControllerEnv, failure: string, signal: AbortSignal) {
    this.#env = env;
    this.#failure = failure;
    this.#signal = signal;
  }

  get length(): number {
    return this.#newest.first.size + this.#newest.last.size;
  }

  /**
   * `key` is "namespace/name", or a name. Requests of rank "last" wait until their namespace has none of rank "first".
   * A `send` of null cancels the request with this key and rank.
   */
  set(key: string, send: Send | null, rank: Rank = "first"): void {
    const namespace = key.slice(0, key.indexOf("/") + 1);
    const queue = this.#queues.get(namespace) ?? newQueue();
    const former = this.#newest[rank].get(key);
    if (former !== undefined) for (const waiting of [queue[rank], queue.failed]) waiting.delete(former);
    this.#newest[rank].delete(key);
    if (send === null) return;
    const request = { key, rank, send, failures: 0 };
    this.#newest[rank].set(key, request);
    this.#queues.set(namespace, queue);
    queue[rank].add(request);
    if (this.#writers < WRITERS_MAX) void this.#work();
  }

  async #work(): Promise<void> {
    this.#writers++;
    for (let next = this.#take(); next !== null && !this.#signal.aborted; next = this.#take()) {
      const [queue, request] = next;
      queue.writers++;
      await this.#send(queue, request);
      queue.writers--;
      if (queue.failed.size > 0 && !queue.isRepeating) void this.#repeat(queue);
    }
    this.#writers--;
  }

  /** Returns the next new request, and deletes the idle namespaces that it passes. */
  #take(): readonly [NamespaceQueue, Request] | null {
    for (const [namespace, queue] of this.#queues) {
      const [request] = queue.first.size > 0 ? queue.first : queue.last;
      if (request === undefined && queue.writers === 0 && !queue.isRepeating) this.#queues.delete(namespace);
      if (request === undefined || queue.writers >= NAMESPACE_WRITERS_MAX) continue;
      queue[request.rank].delete(request);
      this.#queues.delete(namespace);
      this.#queues.set(namespace, queue);
      return [queue, request];
    }
    return null;
  }

  /** Retries failed requests, fewest failures first, so that a transient error does not wait behind permanent ones. */
  async #repeat(queue: NamespaceQueue): Promise<void> {
    queue.isRepeating = true;
    for (let failures = 1; queue.failed.size > 0;) {
      if (failures > 0) await backOff(this.#env, failures, this.#signal);
      if (this.#signal.aborted || queue.failed.size === 0) break;
      const request = [...queue.failed].reduce((best, other) => (other.failures < best.failures ? other : best));
      queue.failed.delete(request);
      failures = (await this.#send(queue, request)) ? 0 : failures + 1;
    }
    queue.isRepeating = false;
  }

  /** Sends a request. If it must be repeated, waits for the server's `Retry-After`, queues it, and returns false. */
  async #send(queue: NamespaceQueue, request: Request): Promise<boolean> {
    const { key, rank } = request;
    const isNewest = (): boolean => this.#newest[rank].get(key) === request;
    try {
      await request.send();
    } catch (caught) {
      if (!hasStatus(caught, CONFLICT, NOT_FOUND)) {
        this.#env.log.warn(this.#failure, { resource: key, error: messageOf(caught) });
        request.failures++;
        await pause(this.#env.clock, retryAfterMsOf(caught), this.#signal);
        if (isNewest()) queue.failed.add(request);
        return false;
      }
    }
    if (isNewest()) this.#newest[rank].delete(key);
    return true;
  }
}

const newQueue = (): NamespaceQueue => ({
  first: new Set(),
  last: new Set(),
  failed: new Set(),
  writers: 0,
  isRepeating: false,
});
