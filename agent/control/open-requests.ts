/**
 * [pure] Requests of an agent without a final answer. Session and sequence number identify a request for ever, so the
 * agent can send it repeatedly, to any replica, and the Managers execute it once.
 *
 *     add --> waits for room --> sent on the first stream --300 ms--> also on the second one --> answered
 *
 * It is sent again when another stream becomes the first one, and after an answer that leaves its outcome open.
 *
 * (Q1) A request keeps its origin until its final answer. A new request gets a new origin.
 * (Q2) The sequence numbers of open requests span less than 64, because Managers store that many answers per session.
 * (Q3) A session that may have expired is not used again. Answers have only the sequence number, so a new session
 *      begins when no request is open, or after all streams were replaced.
 * (Q4) A request gets its sequence number when the window of its tenant has room. The waiting requests of one tenant
 *      therefore do not use up the numbers (Q2) that those of another need.
 */
import type { DipId } from "../../lib/core/brands.js";
import type { PortProtocol } from "../../lib/dataplane/mux-items.js";
import type { HeldRange } from "./held-range.js";

/** Number of answers that Managers store per session. */
const SESSION_WINDOW = 64;
/**
 * Time in ms after which an unused session is replaced: half of the time after which Managers forget it, since clocks
 * may differ.
 */
const SESSION_REST_MS = 300_000;

export type RequestBody =
  | { readonly kind: "allocate"; readonly ports: number; readonly groupId?: number }
  /** Gives ranges back. The host has stopped them, and removed them from the durable record. */
  | { readonly kind: "release"; readonly ranges: readonly HeldRange[] };

export interface OpenRequest {
  readonly session: string;
  readonly sequence: number;
  readonly tenant: string;
  readonly dipId: DipId;
  readonly protocol: PortProtocol;
  readonly body: RequestBody;
  /** Time in ms when it was first sent on the current first stream; null: it has to be sent. */
  readonly sentAtMs: number | null;
  /** Time in ms when it was sent on the current second stream; null: not yet. */
  readonly copiedAtMs: number | null;
  readonly sendAtMs: number;
  /** Number of times it was sent. If one copy is refused, another may still succeed. */
  readonly attempts: number;
}

type Waiting = Pick<OpenRequest, "tenant" | "dipId" | "protocol" | "body">;

export class OpenRequests {
  readonly #unansweredMs: number;
  readonly #newSession: () => string;
  #waiting: Waiting[] = [];
  readonly #open = new Map<number, OpenRequest>();
  #session: string;
  #nextSequence = 1;
  #usedAtMs = Number.NEGATIVE_INFINITY;
  /** The second stream on which requests were last repeated, to detect when that stream changes. */
  #copiedTo: object | null = null;

  constructor(unansweredMs: number, newSession: () => string) {
    this.#unansweredMs = unansweredMs;
    this.#newSession = newSession;
    this.#session = newSession();
  }

  get size(): number {
    return this.#open.size + this.#waiting.length;
  }

  /** True if requests wait for room in their tenant's window or in the session (Q2, Q4). */
  get hasWaiting(): boolean {
    return this.#waiting.length > 0;
  }

  add(request: Waiting): void {
    this.#waiting.push(request);
  }

  /**
   * Returns the requests to send now on each stream, and marks them as sent. `second` is null if there is no second
   * stream. `windowOf` returns the window of a tenant on the first stream.
   */
  due(
    nowMs: number,
    second: object | null,
    windowOf: (tenant: string) => number = () => Infinity,
  ): { readonly onFirst: readonly OpenRequest[]; readonly onSecond: readonly OpenRequest[] } {
    this.#number(nowMs, windowOf);
    if (second !== null && second !== this.#copiedTo) {
      this.#copiedTo = second;
      for (const request of this.#open.values())
        if (request.copiedAtMs !== null) this.#update(request, { copiedAtMs: null });
    }
    const onFirst: OpenRequest[] = [];
    const onSecond: OpenRequest[] = [];
    for (const request of this.#open.values()) {
      if (request.sentAtMs === null && nowMs >= request.sendAtMs) {
        onFirst.push(this.#update(request, { sentAtMs: nowMs, attempts: request.attempts + 1 }));
      } else if (
        second !== null &&
        request.sentAtMs !== null &&
        request.copiedAtMs === null &&
        nowMs - request.sentAtMs >= this.#unansweredMs
      ) {
        onSecond.push(this.#update(request, { copiedAtMs: nowMs, attempts: request.attempts + 1 }));
      }
    }
    if (onFirst.length + onSecond.length > 0) this.#usedAtMs = nowMs;
    return { onFirst, onSecond };
  }

  /** Returns the number of unanswered and waiting requests of each tenant that has waiting ones. */
  backlogs(): ReadonlyMap<string, number> {
    const backlogs = countByTenant(this.#waiting);
    for (const { tenant } of this.#open.values()) {
      const count = backlogs.get(tenant);
      if (count !== undefined) backlogs.set(tenant, count + 1);
    }
    return backlogs;
  }

  find(sequence: number): OpenRequest | null {
    return this.#open.get(sequence) ?? null;
  }

  /** Removes a request that has its final answer. */
  settle(sequence: number): void {
    this.#open.delete(sequence);
  }

  /** Schedules the same request to be sent again, not before `atMs`. */
  again(sequence: number, atMs: number): void {
    const request = this.#open.get(sequence);
    if (request !== undefined) this.#update(request, { sentAtMs: null, copiedAtMs: null, sendAtMs: atMs });
  }

  /** Schedules all requests to be sent again with the same origins, because another stream is now the first one. */
  firstChanged(): void {
    for (const request of this.#open.values()) this.#update(request, { sentAtMs: null, copiedAtMs: null });
  }

  /** Begins a new session after the old one has expired (Q3). Returns the open requests, whose outcome is unknown. */
  expire(): readonly OpenRequest[] {
    const unknown = [...this.#open.values()];
    this.#open.clear();
    this.#begin();
    return unknown;
  }

  /** Longest time in ms for which a request has been without an answer after both replicas received it. */
  longestOpenMs(nowMs: number): number {
    const waits = this.#open.values().map(({ copiedAtMs }) => (copiedAtMs === null ? 0 : nowMs - copiedAtMs));
    return waits.reduce((longest, ms) => Math.max(longest, ms), 0);
  }

  /** Assigns sequence numbers to waiting requests, as far as the session and the windows allow (Q2, Q4). */
  #number(nowMs: number, windowOf: (tenant: string) => number): void {
    if (this.#waiting.length === 0) return;
    if (this.#open.size === 0 && this.#nextSequence > 1 && nowMs - this.#usedAtMs >= SESSION_REST_MS) this.#begin();
    const [oldest = this.#nextSequence] = this.#open.keys(); // the map is in order of sequence numbers
    const openCounts = countByTenant(this.#open.values());
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const request of waiting) {
      const openCount = openCounts.get(request.tenant) ?? 0;
      if (this.#nextSequence >= oldest + SESSION_WINDOW || openCount >= windowOf(request.tenant)) {
        this.#waiting.push(request);
        continue;
      }
      openCounts.set(request.tenant, openCount + 1);
      const session = this.#session;
      const sequence = this.#nextSequence++;
      const unsent = { sentAtMs: null, copiedAtMs: null, sendAtMs: nowMs, attempts: 0 };
      this.#open.set(sequence, { ...request, session, sequence, ...unsent });
    }
  }

  #update(request: OpenRequest, change: Partial<OpenRequest>): OpenRequest {
    const updated = { ...request, ...change };
    this.#open.set(request.sequence, updated);
    return updated;
  }

  #begin(): void {
    this.#session = this.#newSession();
    this.#nextSequence = 1;
  }
}

function countByTenant(requests: Iterable<Waiting>): Map<string, number> {
  const counts = new Map<string, number>();
  for (const { tenant } of requests) counts.set(tenant, (counts.get(tenant) ?? 0) + 1);
  return counts;
}
