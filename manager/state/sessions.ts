/**
 * Exactly-once execution of requests. A client numbers its requests within a session. The answer of each, including
 * refusals, is stored, so that a retry gets the same answer and is not executed again.
 *
 * A session stores the newest 64 sequence numbers. A number within this window that was not seen before is executed
 * even if newer ones came first, because a client may have several requests in flight, which arrive in any order. For
 * the same reason any request with a number up to 64 creates a session, not only the first.
 *
 * A request that could be a late copy of an executed one gets SESSION_EXPIRED (outcome unknown) and is never executed:
 * a number older than the window, a number above 64 of an unknown session, and any number of an expired session. The
 * names of expired sessions are therefore kept for another 24 h (tombstones). If there are more than 100,000, the
 * oldest are removed first; only a copy older than that could be taken for a new request.
 */
import { BeforeImages, type Reading } from "./snapshot/before-images.js";
import type { CommandResult } from "./commands/results.js";

/** Number of answers stored per session. Part of the API: clients have at most this many requests in flight. */
export const SESSION_WINDOW = 64;
/** Cluster time in ms without requests after which a session expires. Part of the API. */
export const SESSION_IDLE_MS = 600_000;
/** Time in ms that an expired session is remembered. */
export const TOMBSTONE_MS = 24 * 3_600_000;
/** Maximum number of tombstones, about 10 MB. At one client start per second they last 27 h. */
export const TOMBSTONES_MAX = 100_000;

/** Identifies one request of one client. A retry has the same pair and gets the same answer. */
export interface Origin {
  /**
   * 128 random bits chosen by the client, as 32 hex digits. The first use creates the session. It expires after 10
   * minutes without a request.
   */
  readonly session: string;
  /** Number of the client's request, from 1. The newest 64 answers are stored. */
  readonly sequence: number;
}

/** Decision about a request. */
export type SessionDecision =
  | { readonly kind: "execute" }
  /** The request was executed before: return this answer. */
  | { readonly kind: "answered"; readonly result: CommandResult }
  | { readonly kind: "expired"; readonly reason: string };

export interface RememberedAnswer {
  readonly sequence: number;
  readonly result: CommandResult;
}

interface Session {
  readonly id: string;
  lastUsedMs: number;
  newestSequence: number;
  /** Stored answers, indexed by `sequence % 64`. One whose sequence has left the window does not count. */
  readonly answers: (RememberedAnswer | undefined)[];
  older: Session | null;
  newer: Session | null;
}

/** Session in a snapshot. */
export interface SessionRecord {
  readonly id: string;
  readonly lastUsedMs: number;
  readonly newestSequence: number;
  /** Answers within the window, ascending by sequence. */
  readonly answers: readonly RememberedAnswer[];
}

const EXECUTE: SessionDecision = { kind: "execute" };

/** Error message for an expired session. */
export const expiredText = ({ reason }: SessionDecision & { readonly kind: "expired" }): string =>
  `not executed: ${reason}; whether it was executed before is unknown`;

export class Sessions {
  readonly #sessions = new Map<string, Session>();
  /** Cluster time of expiry by session, in order of expiry. */
  readonly #tombstones = new Map<string, number>();
  // List in order of last use. The oldest session expires first.
  #oldest: Session | null = null;
  #newest: Session | null = null;
  readonly #images: BeforeImages;

  constructor(images = new BeforeImages()) {
    this.#images = images;
  }

  has(id: string): boolean {
    return this.#sessions.has(id);
  }

  /** Returns what `admit` would return now. Changes nothing, and does not count as a use of the session. */
  decisionOn(origin: Origin): SessionDecision {
    const session = this.#sessions.get(origin.session);
    if (session === undefined) {
      if (this.#tombstones.has(origin.session))
        return {
          kind: "expired",
          reason: "the session has ended: 10 minutes passed without use, or the cluster was restored from a snapshot",
        };
      if (origin.sequence <= SESSION_WINDOW) return EXECUTE;
      return {
        kind: "expired",
        reason: `the session is not known (it ended, or the cluster was restored), and sequence ${origin.sequence} cannot be among its first ${SESSION_WINDOW}`,
      };
    }
    if (origin.sequence <= session.newestSequence - SESSION_WINDOW) {
      return {
        kind: "expired",
        reason: `only the newest ${SESSION_WINDOW} answers of a session are kept; its newest sequence is ${session.newestSequence}`,
      };
    }
    const answer = session.answers[origin.sequence % SESSION_WINDOW];
    return answer !== undefined && answer.sequence === origin.sequence
      ? { kind: "answered", result: answer.result }
      : EXECUTE;
  }

  /** Looks the request up, creates its session if allowed, and counts as a use of the session. */
  admit(origin: Origin, nowMs: number): SessionDecision {
    const decision = this.decisionOn(origin);
    let session = this.#sessions.get(origin.session);
    if (session === undefined) {
      if (decision.kind === "expired") return decision;
      session = { id: origin.session, lastUsedMs: nowMs, newestSequence: 0, answers: [], older: null, newer: null };
      this.#sessions.set(origin.session, session);
      this.#append(session);
    } else {
      this.#changes(session);
      session.lastUsedMs = nowMs;
      if (session !== this.#newest) {
        this.#unlink(session);
        this.#append(session);
      }
    }
    return decision;
  }

  /** Stores the answer of a request that `admit` allowed. */
  remember(origin: Origin, result: CommandResult): void {
    const session = this.#sessions.get(origin.session);
    if (session === undefined) return; // the request itself has ended all sessions
    this.#changes(session);
    session.newestSequence = Math.max(session.newestSequence, origin.sequence);
    session.answers[origin.sequence % SESSION_WINDOW] = { sequence: origin.sequence, result };
  }

  /** Expires all sessions, the least recently used first. */
  expireAll(nowMs: number): void {
    for (let session = this.#oldest; session !== null; session = session.newer) this.#tombstones.set(session.id, nowMs);
    this.#sessions.clear();
    this.#oldest = null;
    this.#newest = null;
  }

  /** Expires sessions that were not used for 10 minutes, and removes old tombstones. */
  expire(nowMs: number): void {
    while (this.#oldest !== null && this.#oldest.lastUsedMs + SESSION_IDLE_MS <= nowMs) {
      const session = this.#oldest;
      this.#unlink(session);
      this.#sessions.delete(session.id);
      this.#tombstones.set(session.id, nowMs);
    }
    for (const [id, expiredAtMs] of this.#tombstones) {
      if (this.#tombstones.size <= TOMBSTONES_MAX && expiredAtMs + TOMBSTONE_MS > nowMs) break;
      this.#tombstones.delete(id);
    }
  }

  /** Cluster time at which the next session expires, or null. */
  nextExpiryMs(): number | null {
    return this.#oldest === null ? null : this.#oldest.lastUsedMs + SESSION_IDLE_MS;
  }

  #changes(session: Session): void {
    this.#images.keep(session, (before) => ({ ...before, answers: [...before.answers] }));
  }

  /**
   * All sessions in order of last use, so that a restore in this order gives the same list. The call fixes the set of
   * sessions; their content is that of the start of `reading`.
   */
  records(reading?: Reading): Iterable<SessionRecord> {
    const sessions: Session[] = [];
    for (let session = this.#oldest; session !== null; session = session.newer) sessions.push(session);
    return recordsOf(sessions, reading);
  }

  /** Tombstones, the oldest first. */
  expiredSessions(): Iterable<readonly [id: string, expiredAtMs: number]> {
    return this.#tombstones;
  }

  restore(record: SessionRecord): void {
    const { id, lastUsedMs, newestSequence } = record;
    const session: Session = { id, lastUsedMs, newestSequence, answers: [], older: null, newer: null };
    for (const answer of record.answers) session.answers[answer.sequence % SESSION_WINDOW] = answer;
    this.#sessions.set(id, session);
    this.#append(session);
  }

  restoreExpired(id: string, expiredAtMs: number): void {
    this.#tombstones.set(id, expiredAtMs);
  }

  #append(session: Session): void {
    session.older = this.#newest;
    session.newer = null;
    if (this.#newest === null) this.#oldest = session;
    else this.#newest.newer = session;
    this.#newest = session;
  }

  #unlink(session: Session): void {
    if (session.older === null) this.#oldest = session.newer;
    else session.older.newer = session.newer;
    if (session.newer === null) this.#newest = session.older;
    else session.newer.older = session.older;
    session.older = null;
    session.newer = null;
  }
}

function* recordsOf(sessions: readonly Session[], reading: Reading | undefined): Iterable<SessionRecord> {
  for (const session of sessions) {
    const { id, lastUsedMs, newestSequence, answers } = reading?.of(session) ?? session;
    const remembered = answers.filter(
      (answer): answer is RememberedAnswer => answer !== undefined && answer.sequence > newestSequence - SESSION_WINDOW,
    );
    yield { id, lastUsedMs, newestSequence, answers: remembered.sort((a, b) => a.sequence - b.sequence) };
  }
}
