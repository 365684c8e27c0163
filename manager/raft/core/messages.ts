/**
 * Messages between replicas (Raft Figure 2 and §7, dissertation §3.10, §6.4, §9.6). A message has its sender and the
 * sender's term. The receiver is in `Outgoing`, so that one append is built and encoded once for all followers.
 *
 * | kind                | from -> to           | answered by        |
 * |---------------------|----------------------|--------------------|
 * | pre-vote-request    | pre-candidate -> all | pre-vote-response  |
 * | vote-request        | candidate -> all     | vote-response      |
 * | append-request      | leader -> follower   | append-response or append-rejection |
 * | heartbeat           | leader -> follower   | heartbeat-response, unless round is 0 |
 * | install-snapshot    | leader -> follower   | append-response    |
 * | timeout-now         | leader -> chosen successor | (it starts an election) |
 * | read-request        | follower -> leader   | read-response      |
 */
import type { LogIndex, NodeId, Term } from "../../../lib/core/brands.js";
import type { Entry, ReadId, SnapshotMeta } from "./types.js";

interface Common {
  readonly from: NodeId;
  /** The sender's term. In a pre-vote request and its grant: the term for which the sender would be a candidate. */
  readonly term: Term;
}

export interface PreVoteRequest extends Common {
  readonly kind: "pre-vote-request";
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
}

export interface PreVoteResponse extends Common {
  readonly kind: "pre-vote-response";
  readonly granted: boolean;
  /** True if the voter's disk may have been rolled back (election.ts, E7). */
  readonly isDoubtful?: true;
}

export interface VoteRequest extends Common {
  readonly kind: "vote-request";
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  /**
   * True during a leadership transfer: the old leader requested the election, so voters must not refuse because of a
   * fresh leader.
   */
  readonly force: boolean;
}

export interface VoteResponse extends Common {
  readonly kind: "vote-response";
  readonly granted: boolean;
  /** True if the voter's disk may have been rolled back (election.ts, E7). */
  readonly isDoubtful?: true;
}

export interface AppendRequest extends Common {
  readonly kind: "append-request";
  readonly prevIndex: LogIndex;
  readonly prevTerm: Term;
  /** Fingerprint of the entry at `prevIndex` (follower.ts, F4); absent: unknown. */
  readonly prevFingerprint?: number;
  /**
   * Contiguous; the first one is at prevIndex + 1. Messages and the storage batch share the array, so it must not be
   * changed.
   */
  readonly entries: readonly Entry[];
  readonly commitIndex: LogIndex;
  /** Ticks since the sender last knew that a quorum works; null: never. */
  readonly quorumAgeTicks: number | null;
}

export interface AppendResponse extends Common {
  readonly kind: "append-response";
  /** Everything up to this index is durable and equals the leader's log of that term. */
  readonly matchIndex: LogIndex;
  /** False if the sender has lost its term and vote. Its answer then counts towards no quorum. */
  readonly counts: boolean;
}

export interface AppendRejection extends Common {
  readonly kind: "append-rejection";
  /** The `prevIndex` that did not match. */
  readonly rejectedIndex: LogIndex;
  /**
   * Estimate of where the logs agree: the follower's last index <= rejectedIndex whose term is <= the request's
   * prevTerm.
   */
  readonly hintIndex: LogIndex;
  readonly hintTerm: Term;
  readonly counts: boolean;
}

export interface Heartbeat extends Common {
  readonly kind: "heartbeat";
  /**
   * Number of the round, increasing within a leader's term. 0 requests no answer and only reports a new commit index.
   */
  readonly round: number;
  /** min(leader's commitIndex, the index that this follower acknowledged), so it can be applied without a log check. */
  readonly commitIndex: LogIndex;
  readonly quorumAgeTicks: number | null;
  /** Number of ticks by which the next round may be late (pause.ts); absent: 0. */
  readonly pauseTicks?: number;
}

export interface HeartbeatResponse extends Common {
  readonly kind: "heartbeat-response";
  /** The answered round; 0 when the message only informs a former leader of a higher term. */
  readonly round: number;
  readonly counts: boolean;
  /** True if the follower lacks entries that it has acknowledged: its VM was reverted while it ran. */
  readonly hasLostEntries?: true;
  /** Number of ticks for which the follower grants no vote from now on (read-index.ts, Q5); absent: 0. */
  readonly promisedTicks?: number;
}

/** Last message of a snapshot transfer. The chunks are sent separately, not through the core. */
export interface InstallSnapshot extends Common {
  readonly kind: "install-snapshot";
  readonly snapshot: SnapshotMeta;
}

export interface TimeoutNow extends Common {
  readonly kind: "timeout-now";
}

export interface ReadRequest extends Common {
  readonly kind: "read-request";
  readonly id: ReadId;
}

export interface ReadResponse extends Common {
  readonly kind: "read-response";
  readonly id: ReadId;
  readonly index: LogIndex;
}

export type Message =
  | PreVoteRequest
  | PreVoteResponse
  | VoteRequest
  | VoteResponse
  | AppendRequest
  | AppendResponse
  | AppendRejection
  | Heartbeat
  | HeartbeatResponse
  | InstallSnapshot
  | TimeoutNow
  | ReadRequest
  | ReadResponse;
