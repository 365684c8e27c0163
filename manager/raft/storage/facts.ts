/**
 * Small records of the store, one of each kind, as sealed JSON (records.ts). Blocks and chunks are defined elsewhere.
 */
import type { LogIndex } from "../../../lib/core/brands.js";
import type { ChunkSet } from "./keys.js";
import type { StoredSnapshot } from "./storage.js";

export const STORAGE_FORMAT = 2;

/** Cluster and node that own the data folder, and any loss or damage that it has had. */
export interface Meta {
  readonly format: typeof STORAGE_FORMAT;
  readonly clusterId: string;
  readonly clusterEpoch: number;
  readonly nodeId: number;
  /** Reason why term and vote were lost; null: they are intact. */
  readonly lost: string | null;
  /** Damage of the log that was not yet repaired by catching up; null: none. */
  readonly damage: string | null;
  /** Identity of a folder that joined a running cluster; empty for a founder's. */
  readonly folder: string;
  /** File identity of the hard-state file, to detect a copied data folder; absent: not recorded yet. */
  readonly place?: string;
}

/**
 * End of the log, written with every batch that changes log or snapshot. Together with the mark in the hard-state file
 * it reveals a log that lost its end.
 */
export interface Tail {
  /** Number of batches that have changed log or snapshot. */
  readonly sequence: number;
  /** Last index of the last block, also when that block is compacted away. */
  readonly lastIndex: LogIndex;
  readonly chain: number;
  /** Index of the current snapshot; 0: none. */
  readonly snapshotIndex: LogIndex;
}

/** The current snapshot, or one being received, with the keys of its chunks. */
export interface SnapshotRecord extends StoredSnapshot {
  readonly origin: ChunkSet["origin"];
}

export const chunkSetOf = ({ meta, origin }: Pick<SnapshotRecord, "meta" | "origin">): ChunkSet => ({
  index: meta.index,
  origin,
});

/** Removes the fields that only the store uses. */
export const storedSnapshotOf = ({ meta, chunkCount, byteCount, digest }: StoredSnapshot): StoredSnapshot => ({
  meta,
  chunkCount,
  byteCount,
  digest,
});
