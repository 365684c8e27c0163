/**
 * Durable storage as the driver needs it. There are two implementations, `level-storage` and `memory-storage`; one
 * contract suite (test/raft/storage-contract.ts) runs on both.
 *
 * (S1) `persist` resolves only when the whole batch is durable. After a crash either all of it exists or none, except
 * that term and vote may be durable without the entries.
 * (S2) Reading returns exactly what was written, or reports damage.
 * (S3) After a rejected write the process must stop, because the contents of the disk are unknown. A write that hangs
 * for 20 s is rejected too.
 *
 * The core also keeps the log after the newest compaction in memory. snapshots.ts limits it: a snapshot is taken after
 * `snapshotEveryEntries` entries or 64 MiB, and at most `trailingEntries` or 32 MiB of the entries it covers are kept.
 */
import type { LogIndex } from "../../../lib/core/brands.js";
import type { Entry, HardState, SnapshotMeta, VotingRight } from "../core/types.js";

/** Maximum bytes of one chunk: well below gRPC's limit of 4 MiB, and large compared with a chunk's fixed costs. */
export const SNAPSHOT_CHUNK_BYTES_MAX = 1024 * 1024;

export interface StoredSnapshot {
  readonly meta: SnapshotMeta;
  readonly chunkCount: number;
  /** Total bytes of the chunks. */
  readonly byteCount: number;
  /** Digest of all chunks (`SnapshotDigest`). */
  readonly digest: string;
}

/** A snapshot being received. Chunks before `next` are durable. */
export interface ReceivingSnapshot {
  readonly snapshot: StoredSnapshot;
  readonly next: number;
}

export interface OpenedStorage {
  readonly hardState: HardState;
  readonly snapshot: StoredSnapshot | null;
  /** Transfer that an earlier process began, to be continued; null: none. */
  readonly receiving: ReceivingSnapshot | null;
  /** Contiguous entries, beginning at snapshot.index + 1 or before. */
  readonly entries: readonly Entry[];
  readonly commitIndex: LogIndex;
  /** `full` unless something was lost or damaged and not repaired since; `until-named` for a replica that joined. */
  readonly voting: VotingRight;
  /** True if the folder is a copy of the one that was last used, and so may be old. `markRepaired` clears it. */
  readonly isCopy?: boolean;
  /** Identifies the data folder of a replica that joined a running cluster; empty for a founder's. */
  readonly folder: string;
  /** Problems that were found and repaired without loss: one line each, for the log. */
  readonly findings: readonly string[];
}

export interface StorageBatch {
  readonly hardState: HardState | null;
  /** Contiguous entries. They replace everything stored from entries[0].index on. */
  readonly entries: readonly Entry[];
  /** Received and verified snapshot. It becomes the current one and clears the log before `entries` are added. */
  readonly snapshot: StoredSnapshot | null;
  readonly commitIndex: LogIndex;
}

export interface RaftStorage {
  /**
   * Opens the storage. Rejects with STORAGE_LOCKED, STORAGE_DAMAGED (cannot be opened at all), STORAGE_FAILED (the disk
   * is full or does not answer), WRONG_CLUSTER (data of another cluster or node) or FAILED_PRECONDITION (format of
   * another version).
   */
  open(): Promise<OpenedStorage>;
  /** Makes a batch durable. One call at a time. */
  persist(batch: StorageBatch): Promise<void>;

  /** Stores one chunk of a snapshot of this node's applied state. Numbers begin at 0, in order. */
  writeSnapshotChunk(meta: SnapshotMeta, number: number, data: Uint8Array): Promise<void>;
  /**
   * Makes the written chunks the current snapshot; the log stays. Returns false, without any change, when they do not
   * read back as written.
   */
  completeSnapshot(snapshot: StoredSnapshot): Promise<boolean>;

  /**
   * Stores one chunk of a snapshot from another replica, in order. Number 0 begins a new snapshot and drops any other.
   */
  receiveSnapshotChunk(snapshot: StoredSnapshot, number: number, data: Uint8Array): Promise<void>;
  /**
   * Checks that all received chunks read back and match the digest. If not, it drops them, so that the transfer starts
   * again. `persist` with this snapshot requires the result true.
   */
  verifyReceived(): Promise<boolean>;

  /**
   * Reads a chunk of the current snapshot. Returns null when its digest is another one. Rejects with STORAGE_DAMAGED
   * when the chunk does not read back as written.
   */
  readSnapshotChunk(digest: string, number: number): Promise<Uint8Array | null>;
  /** Deletes entries up to `index`, in whole blocks only. */
  compactTo(index: LogIndex): Promise<void>;
  /** Records that the damage reported by `open` is repaired: this replica holds everything that a quorum confirms. */
  markRepaired(): Promise<void>;
  /** Free bytes on the disk. */
  freeBytes(): Promise<number>;
  close(): Promise<void>;
}
