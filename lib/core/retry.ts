/** Which errors to retry, and how long to wait first. The table `BACKOFF` has all back-offs of Ananta. */
import type { ErrorCode } from "./errors.js";

/** Pause before a retry. It doubles from `minMs` to `maxMs` with each failure in a row. */
export interface Backoff {
  readonly minMs: number;
  readonly maxMs: number;
  /** Random part of the pause, 0 to 1, so that clients that failed together do not return together. Default 0.5. */
  readonly randomShare?: number;
}

export const BACKOFF = {
  /** gRPC channel whose connection broke. gRPC multiplies the pause by 1.6 instead of 2. */
  channel: { minMs: 50, maxMs: 1_000 },
  /** Stream of a MUX to a replica that refuses it or cannot be reached. */
  muxStream: { minMs: 100, maxMs: 2_000 },
  /** Stream of a Host Agent to a replica that refuses it or cannot be reached. */
  agentStream: { minMs: 100, maxMs: 3_000 },
  /**
   * Raft stream to another replica. The election timeout replaces `maxMs`, because a peer must be connected again
   * before it expires.
   */
  raftStream: { minMs: 10, maxMs: 150 },
  /** Raft stream to a replica that is down. A long pause is safe: on its start, that replica connects by itself. */
  deadRaftPeer: { minMs: 50, maxMs: 1_000 },
  /** Raft stream that the other replica refuses for a reason that only an operator can remove. */
  refusedRaftStream: { minMs: 500, maxMs: 5_000 },
  /** Request or return of SNAT ports that was refused without a retry time. */
  portRequest: { minMs: 200, maxMs: 30_000 },
  /** Renewal of a certificate. A process with an expired certificate cannot work until the renewal succeeds. */
  renewal: { minMs: 250, maxMs: 5_000 },
  /** Conditional write of an object that another client has changed first. */
  conflict: { minMs: 20, maxMs: 250, randomShare: 1 },
  /** BGP session with a router. */
  bgpSession: { minMs: 1_000, maxMs: 15_000, randomShare: 0.25 },
} as const satisfies Readonly<Record<string, Backoff>>;

/** Pause in ms after `failures` failures in a row, counted from 1. `random` returns a number in [0, 1). */
export function backoffMs(
  { minMs, maxMs, randomShare = 0.5 }: Backoff,
  failures: number,
  random: () => number,
): number {
  const pauseMs = Math.min(maxMs, minMs * 2 ** Math.min(failures - 1, 20));
  return pauseMs * (1 - randomShare + randomShare * random());
}

/** Error codes of outages: the same request may succeed at another replica, or at the same one a little later. */
const TRANSIENT_CODES: ReadonlySet<string> = new Set<ErrorCode>([
  "UNAVAILABLE",
  "NOT_LEADER",
  "BEHIND",
  "CANCELLED",
  "DEADLINE_EXCEEDED",
  "LEADERSHIP_LOST",
]);

export const isTransient = (code: string): boolean => TRANSIENT_CODES.has(code);
