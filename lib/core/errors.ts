/**
 * The error type of every expected failure. `code` is stable and part of the API, `facts` are typed details for
 * programs, and `message` tells people what was wrong, where, and what would be right.
 *
 * An unknown outcome is not a failure: the codes in `OUTCOME_UNKNOWN_CODES` mean that the request may have taken
 * effect, unless `facts.nothingDone` is true. All other codes mean that it had no effect.
 */
export type ErrorCode =
  /** The input itself is wrong, in any state of the system. */
  | "INVALID_ARGUMENT"
  | "NOT_FOUND"
  | "ALREADY_EXISTS"
  /** The object has changed since the caller read it (its generation differs). */
  | "GENERATION_CONFLICT"
  /** The request is valid, but not allowed in the current state: pool in use, address taken. */
  | "FAILED_PRECONDITION"
  | "PERMISSION_DENIED"
  | "UNAUTHENTICATED"
  | "UNIMPLEMENTED"
  /** This replica is not the leader. `facts.leaderHint` names the leader, if known. */
  | "NOT_LEADER"
  /**
   * No leader is known, or the peer cannot be reached. The request had no effect, unless `facts.lost` says that the
   * connection broke during the call.
   */
  | "UNAVAILABLE"
  /** A queue is full. `facts.retryAfterMs` is the time in ms after which to retry. */
  | "STAGE_OVERLOADED"
  /** The replica's applied index is lower than an index that the caller has already seen. */
  | "BEHIND"
  /** The caller belongs to another cluster, or to an epoch before a restore. */
  | "WRONG_CLUSTER"
  /** A newer incarnation of the same host or MUX has registered. */
  | "STALE_INCARNATION"
  | "SNAT_PORTS_EXHAUSTED"
  | "SNAT_LIMIT_REACHED"
  | "SNAT_NOT_CONFIGURED"
  | "NO_LIVE_MUX"
  /** Free disk space is below the reserve. Proposals are refused before the disk is full. */
  | "STORAGE_RESERVE_REACHED"
  | "STORAGE_FAILED"
  | "STORAGE_DAMAGED"
  | "STORAGE_LOCKED"
  | "CANCELLED"
  /** Outcome unknown: the deadline passed while a commit was in progress. With `facts.nothingDone` it had not begun. */
  | "DEADLINE_EXCEEDED"
  /** Outcome unknown: leadership changed while a commit was in progress. */
  | "LEADERSHIP_LOST"
  /** Outcome unknown: the session that stored the answer has expired. The request is never executed again. */
  | "SESSION_EXPIRED"
  /** A defect in Ananta. */
  | "INTERNAL";

const OUTCOME_UNKNOWN_CODES: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  "DEADLINE_EXCEEDED",
  "LEADERSHIP_LOST",
  "SESSION_EXPIRED",
  "INTERNAL",
]);

/**
 * Codes of defects, whose errors keep a stack trace. A trace of an expected refusal is useless and costs 30 us:
 * 100,000 requests refused at once blocked a Manager for seconds.
 */
const CODES_WITH_STACK: ReadonlySet<ErrorCode> = new Set<ErrorCode>(["INTERNAL", "STORAGE_FAILED", "STORAGE_DAMAGED"]);

export type ErrorFacts = Readonly<Record<string, string | number | boolean | undefined>>;

export class AnantaError extends Error {
  override readonly name = "AnantaError";

  readonly code: ErrorCode;
  readonly facts: ErrorFacts;

  constructor(code: ErrorCode, message: string, facts: ErrorFacts = {}, options?: { readonly cause?: unknown }) {
    const { stackTraceLimit } = Error;
    if (!CODES_WITH_STACK.has(code)) Error.stackTraceLimit = 0;
    super(message, options);
    Error.stackTraceLimit = stackTraceLimit;
    this.code = code;
    this.facts = facts;
  }

  /**
   * True when the request may have taken effect. Retry with the same session and sequence number, or read the state.
   */
  get outcomeUnknown(): boolean {
    if (this.facts["nothingDone"] === true) return false;
    return OUTCOME_UNKNOWN_CODES.has(this.code) || this.facts["lost"] === true;
  }

  /** Converts any caught value. A value that is not an `AnantaError` becomes INTERNAL with the value as its cause. */
  static from(caught: unknown): AnantaError {
    if (caught instanceof AnantaError) return caught;
    return new AnantaError("INTERNAL", messageOf(caught), {}, { cause: caught });
  }
}

export const messageOf = (caught: unknown): string => (caught instanceof Error ? caught.message : String(caught));

/** Returns null if `work` throws, for callers to whom the reason does not matter. */
export function orNull<Result>(work: () => Result): Result | null {
  try {
    return work();
  } catch {
    return null;
  }
}

/** Handler for `catch` that returns null for an error with this code, and throws all others. */
export const nullIf =
  (code: ErrorCode) =>
  (caught: unknown): null => {
    if (AnantaError.from(caught).code === code) return null;
    throw caught;
  };
