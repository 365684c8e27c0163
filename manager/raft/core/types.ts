/**
 * Types of the consensus core: entries, hard state, membership, snapshot metadata, timing (Raft Figure 2). They do not
 * depend on disks, sockets or clocks.
 */
import type { LogIndex, NodeId, Term } from "../../../lib/core/brands.js";
import type { Random } from "../../../lib/core/random.js";

/** One log entry. An empty payload is a new leader's no-op (Raft §8). The payload must not be changed. */
export interface Entry {
  readonly index: LogIndex;
  readonly term: Term;
  readonly payload: Uint8Array;
  /** Present only in a membership entry, whose payload is its encoding (membership-codec.ts). */
  readonly membership?: Membership;
}

/**
 * Term and vote, which must survive a crash besides the log (Raft §5.2): forgetting them allows two votes in a term.
 */
export interface HardState {
  readonly term: Term;
  readonly votedFor: NodeId | null;
}

/**
 * Members and their roles. Simple when `outgoing` is empty, otherwise joint (Raft §6): then every decision needs a
 * majority of `voters` and a majority of `outgoing`. Learners receive the log and do not count. All lists ascend.
 */
export interface Membership {
  readonly voters: readonly NodeId[];
  readonly outgoing: readonly NodeId[];
  readonly learners: readonly NodeId[];
  /** Addresses, one item for each id above, ascending. The core only stores them. */
  readonly members: readonly Member[];
  /** Ids of former members. They are never used again, because their votes are lost with their disks. */
  readonly removed: readonly NodeId[];
}

/** Addresses and identity of one replica. */
export interface Member {
  readonly id: NodeId;
  /** Raft address. */
  readonly address: string;
  /** API address for clients of the replicated service. Stored for them, not used here. */
  readonly service: string;
  /**
   * Identity of the data folder of a replica that joined later. Empty for founders, and until the replica has reported
   * it. A node with another folder has lost its stored votes and does not vote (`until-named`).
   */
  readonly folder: string;
}

/** Identifies a snapshot: the state after applying everything up to and including `index`. */
export interface SnapshotMeta {
  readonly index: LogIndex;
  readonly term: Term;
  readonly membership: Membership;
}

/**
 * Says whether the answers of this replica count.
 *
 * - `full`: the normal case.
 * - `until-caught-up`: the log was damaged, term and vote are intact. Its acknowledgements count, because they describe
 *   what it holds now. It neither votes nor starts elections until it holds everything that a quorum confirms as
 *   committed.
 * - `until-named`: it joined with an empty folder. It takes part once the current membership names that folder, so that
 *   a replica whose disk was erased does not return under its old id.
 * - `never`: term and vote are lost. It may have voted in any term, so none of its answers count towards a quorum.
 */
export type VotingRight =
  | { readonly kind: "full" }
  | { readonly kind: "until-caught-up"; readonly reason: string }
  | { readonly kind: "until-named"; readonly reason: string; readonly folder: string }
  | { readonly kind: "never"; readonly reason: string };

/**
 * Identifies one ReadIndex request of one process, so that an answer to an earlier request cannot be mistaken for its
 * answer.
 */
export interface ReadId {
  /** 32 random bits, drawn at process start. */
  readonly nonce: number;
  /** Increases from 1; a retry gets a new number. */
  readonly sequence: number;
}

/** Receives the core's log lines: a short constant sentence and its fields. Scenario tests use them as traces. */
export type Observe = (
  level: "debug" | "info",
  event: string,
  facts: Readonly<Record<string, string | number | boolean | null>>,
) => void;

export interface CoreConfig {
  readonly id: NodeId;
  /** Initial membership, valid until the log or a snapshot has another. */
  readonly membership: Membership;
  /**
   * Range [min, max) in ticks of the random election timeout. A leader is *fresh* for `min` ticks after its last
   * message.
   */
  readonly electionTimeoutMinTicks: number;
  readonly electionTimeoutMaxTicks: number;
  readonly heartbeatTicks: number;
  /**
   * Delay in ticks before pre-vote after the leader is known to be dead: 0 for the voter with the lowest id, the
   * maximum for the highest.
   */
  readonly unreachableDelayMaxTicks: number;
  /** Maximum appends in flight to one follower, in count and in payload bytes. */
  readonly inflightAppendsMax: number;
  readonly inflightBytesMax: number;
  /** Maximum payload bytes of one append message and of one storage batch. A single larger entry is allowed. */
  readonly appendBytesMax: number;
  /** Maximum uncommitted payload bytes on the leader. Above it, proposals are refused. */
  readonly uncommittedBytesMax: number;
  /** Duration in ticks of one disk write after which this node gives up leadership and starts no election. */
  readonly storageStallTicks: number;
  /**
   * Leases (dissertation §6.4.1); null: off, the default. A leader answers reads without a round until this number of
   * ticks before the promises of a quorum end. The margin covers rounding of ticks at both ends and clocks of different
   * speed.
   */
  readonly leaseMarginTicks: number | null;
  readonly random: Random;
  readonly readNonce: number;
  readonly voting: VotingRight;
  readonly observe: Observe | null;
}

/** State that storage found when it was opened. */
export interface InitialState {
  /** Reason why this state may be older than what the replica has acknowledged (election.ts, E7). */
  readonly doubt?: string | null;
  /** Ticks for which the previous process's promise not to vote may still apply (read-index.ts, Q5). Default 0. */
  readonly promisedTicks?: number;
  readonly hardState: HardState;
  readonly snapshot: SnapshotMeta | null;
  /** Contiguous; may begin before the snapshot's end (trailing entries). */
  readonly entries: readonly Entry[];
  /** Commit index as a hint; at least the snapshot's index is assumed. */
  readonly commitIndex: LogIndex;
}

/** Fixed cost in bytes of an entry in windows and limits, so that empty payloads also count. */
const ENTRY_OVERHEAD_BYTES = 16;

export const entryBytes = (entry: Entry): number => entry.payload.length + ENTRY_OVERHEAD_BYTES;

/** Number of leading payload bytes that a fingerprint covers. They include the time of the command's proposal. */
const FINGERPRINT_BYTES = 48;

/** Hash (FNV-1a) that tells apart two entries which two leaders of one term have written. Never 0. */
export function fingerprintOf({ payload }: Entry): number {
  let hash = 0x811c_9dc5 ^ payload.length;
  const end = Math.min(payload.length, FINGERPRINT_BYTES);
  for (let at = 0; at < end; at++) hash = Math.imul(hash ^ payload[at]!, 0x0100_0193); // at < length
  return (hash | 1) >>> 0;
}
