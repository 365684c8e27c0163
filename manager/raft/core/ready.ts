/**
 * Outputs of the core for its driver, which handles one `Ready` in this order:
 *
 *   1. start `persist` (if any): all of it must become durable together;
 *   2. at the same time pass `sendNow` to the transport;
 *   3. apply `committed`, answer `reads`;
 *   4. when `persist` is durable, call `appended(token)`. Messages that waited for it are in the next `Ready.sendNow`.
 *
 * (I1) A message that promises durability is never sent before the data is durable: votes, acknowledgements, and any
 * message of a term that is not yet on disk. The transport accepts only `SendNow`, and only the core converts
 * `SendAfterDurable` into it.
 */
import type { LogIndex, NodeId, Term } from "../../../lib/core/brands.js";
import type { Message } from "./messages.js";
import type { Entry, HardState, SnapshotMeta } from "./types.js";

interface Outgoing {
  readonly to: NodeId;
  readonly message: Message;
}

/** Message that may be sent at once. */
export interface SendNow extends Outgoing {
  readonly order: "now";
}

/** Message that must not be sent before its batch is durable. Visible for traces; the core releases it. */
export interface SendAfterDurable extends Outgoing {
  readonly order: "after-durable";
}

/**
 * Identifies one storage batch. A completion with another sequence, or of an earlier instance of the core, is ignored.
 */
export interface PersistToken {
  readonly sequence: number;
  readonly term: Term;
}

/** Data to make durable. At most one batch is in progress at any time; the next one grows meanwhile. */
export interface PersistBatch {
  readonly token: PersistToken;
  /** Term and vote if they changed, otherwise null. */
  readonly hardState: HardState | null;
  /** Contiguous entries. They replace everything stored from entries[0].index on. */
  readonly entries: readonly Entry[];
  /** Snapshot that replaces the log and the state of the state machine; the entries, if any, follow it. */
  readonly snapshot: SnapshotMeta | null;
  /** Commit index when the batch was created. A hint that speeds up a restart; safety does not depend on it. */
  readonly commitIndex: LogIndex;
  readonly afterDurable: readonly SendAfterDurable[];
}

export interface ConfirmedRead {
  /** Number that `readIndex()` returned. */
  readonly read: number;
  /** The read may be served once this index is applied. */
  readonly index: LogIndex;
}

export interface Ready {
  readonly persist: PersistBatch | null;
  readonly sendNow: readonly SendNow[];
  /** Committed entries in order, each exactly once. If there are many, the next `Ready` has the rest. */
  readonly committed: readonly Entry[];
  readonly reads: readonly ConfirmedRead[];
  /** True when role, term, known leader or voting right changed since the last `Ready`. */
  readonly statusChanged: boolean;
}

export type ProposeResult =
  | { readonly kind: "accepted"; readonly index: LogIndex; readonly term: Term }
  | { readonly kind: "not-leader"; readonly leader: NodeId | null }
  /** Too many bytes are uncommitted. */
  | { readonly kind: "overloaded"; readonly uncommittedBytes: number }
  /** Leadership is being transferred. Null: the target is not yet known. */
  | { readonly kind: "transferring"; readonly target: NodeId | null };

export type ChangeMembershipResult =
  /**
   * The membership applies from now on. The change is done when it is committed; for a change of voters, when its
   * second entry is.
   */
  | { readonly kind: "accepted"; readonly index: LogIndex; readonly term: Term }
  /** Nothing to change. */
  | { readonly kind: "done" }
  | { readonly kind: "not-leader"; readonly leader: NodeId | null }
  | { readonly kind: "transferring"; readonly target: NodeId | null }
  /** A later retry may succeed. */
  | { readonly kind: "not-ready"; readonly reason: string }
  | { readonly kind: "refused"; readonly reason: string };
