/**
 * Creates the data folder of a new replica from a snapshot file, to start again a cluster that lost its quorum or was
 * moved. Every replica is restored from the same file, with the same members and the same new epoch.
 *
 *   1. The folder must be empty, so that no replica's votes or entries are discarded.
 *   2. Write term and vote (the snapshot's term, no vote), then the chunks, and read everything back.
 *   3. One batch turns it into a replica's folder.
 *
 * (F1) The epoch increases, so that processes of the old cluster that still run are not accepted by the new one.
 * (F2) Ids that were removed before stay removed. Members that are not restored are removed too.
 * (F3) If interrupted before step 3, the folder has term and vote and a log without its first record. Such a replica
 * does not vote.
 */
import type { LogIndex, NodeId } from "../../../lib/core/brands.js";
import { CLUSTER_EPOCH_MAX, isClusterEpoch } from "../../../lib/core/cluster-epoch.js";
import { AnantaError } from "../../../lib/core/errors.js";
import type { Disk } from "../../../lib/runtime/env.js";
import { membersOf, simpleMembership, VOTERS_MAX } from "../core/membership.js";
import type { Member, Membership } from "../core/types.js";
import type { SnapshotFile } from "../snapshot-file.js";
import { chunkSetOf, STORAGE_FORMAT, type Meta, type SnapshotRecord, type Tail } from "./facts.js";
import { HardStateFile, type StoredHardState } from "./hard-state-file.js";
import { HARD_STATE_KEY, META_KEY, SNAPSHOT_KEY, TAIL_KEY } from "./keys.js";
import type { LevelStorageOptions } from "./level-storage.js";
import { putFacts } from "./records.js";
import { verifySnapshot, writeChunk } from "./snapshot-chunks.js";
import { SYNCED } from "./synced.js";

export interface RestoreOptions {
  readonly disk: Disk;
  readonly folder: string;
  /** Cluster and replica of the restored folder. The cluster id is the file's, the epoch is greater than the file's. */
  readonly owner: LevelStorageOptions["owner"];
  /** All voters of the restored cluster, including this replica. */
  readonly voters: readonly Omit<Member, "folder">[];
  readonly file: SnapshotFile;
  /** Minimum index of the restored snapshot, after which the log begins. Must be the same on all replicas. */
  readonly leastIndex?: number;
  /** Writes other parts of the folder, once it is known to hold no replica and before it becomes one. */
  readonly prepare?: () => Promise<void>;
}

/** Names of the Raft store and the hard-state file in a replica's data folder. */
const PARTS: readonly string[] = ["log", "hard-state"];

/**
 * Rejects with FAILED_PRECONDITION (the folder holds a replica's data), WRONG_CLUSTER (the file belongs to another
 * cluster), INVALID_ARGUMENT (epoch or voters), STORAGE_LOCKED, STORAGE_FAILED or STORAGE_DAMAGED.
 * After an error the folder is as before.
 */
export async function restoreDataFolder(options: RestoreOptions): Promise<void> {
  const { disk, folder, owner, voters, file, prepare } = options;
  const membership = restoredMembership(file, owner, voters);
  const present = await disk.list(folder);
  const foreign = present.find((name) => PARTS.includes(name));
  if (foreign !== undefined) {
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `The folder ${folder} holds a replica's data already ("${foreign}"); restore into an empty one.`,
      { folder },
    );
  }
  await disk.makeFolder(folder);
  try {
    await prepare?.();
    await writeFolder(options, membership);
  } catch (error) {
    // If another process has locked the store, the files belong to that process.
    if (AnantaError.from(error).code === "STORAGE_LOCKED") throw error;
    for (const name of PARTS) await disk.remove(`${folder}/${name}`).catch(() => undefined);
    throw error;
  }
}

async function writeFolder(
  { disk, folder, owner, file, leastIndex = 0 }: RestoreOptions,
  membership: Membership,
): Promise<void> {
  const { snapshot } = file.facts;
  const { term } = snapshot.meta;
  const index = Math.max(snapshot.meta.index, leastIndex) as LogIndex;
  const record: SnapshotRecord = { ...snapshot, meta: { index, term, membership }, origin: "received" };
  const hardState: StoredHardState = { generation: 1, term, votedFor: null };
  const tail: Tail = { sequence: 1, lastIndex: index, chain: 0, snapshotIndex: index };
  const meta: Meta = { format: STORAGE_FORMAT, ...owner, lost: null, damage: null, folder: "" };
  const hardStateFile = await HardStateFile.open(disk, `${folder}/hard-state`);
  try {
    await hardStateFile.write(hardState);
    const store = await disk.openStore(`${folder}/log`);
    try {
      let number = 0;
      for await (const chunk of file.chunks()) await writeChunk(store, chunkSetOf(record), number++, chunk);
      await verifySnapshot(store, record);
      const facts = [putFacts(META_KEY, meta), putFacts(HARD_STATE_KEY, hardState)];
      await store.batch([...facts, putFacts(SNAPSHOT_KEY, record), putFacts(TAIL_KEY, tail)], SYNCED); // (F3)
      await hardStateFile.writeMark(tail);
    } finally {
      await store.close();
    }
  } finally {
    await hardStateFile.close();
  }
}

/** (F1), (F2) Checks cluster, epoch and voters, and returns the membership of the restored cluster. */
function restoredMembership(
  { facts }: SnapshotFile,
  owner: RestoreOptions["owner"],
  voters: RestoreOptions["voters"],
): Membership {
  const wrong = (why: string): AnantaError => new AnantaError("INVALID_ARGUMENT", `Nothing was restored: ${why}.`);
  if (facts.clusterId !== owner.clusterId) {
    throw new AnantaError(
      "WRONG_CLUSTER",
      `The snapshot file is of cluster ${facts.clusterId}, not of ${owner.clusterId}; nothing was restored.`,
    );
  }
  if (!isClusterEpoch(owner.clusterEpoch))
    throw wrong(`a cluster epoch is an integer from 1 to ${CLUSTER_EPOCH_MAX}, not ${owner.clusterEpoch}`);
  if (owner.clusterEpoch <= facts.clusterEpoch)
    throw wrong(`the new cluster epoch must be greater than ${facts.clusterEpoch}, the snapshot's`);
  const ids: readonly NodeId[] = voters.map(({ id }) => id);
  if (ids.length === 0 || ids.length > VOTERS_MAX) throw wrong(`a cluster has 1 to ${VOTERS_MAX} voters`);
  if (new Set(ids).size !== ids.length) throw wrong("two voters have the same node id");
  if (new Set(voters.map(({ address }) => address)).size !== ids.length)
    throw wrong("two voters have the same address");
  if (!ids.some((id) => id === owner.nodeId)) throw wrong(`node ${owner.nodeId} is not among the voters`);
  const before = facts.snapshot.meta.membership;
  const gone = ids.find((id) => before.removed.includes(id));
  if (gone !== undefined) throw wrong(`node id ${gone} was removed from the cluster; ids are not used again`);
  const members = voters.map(({ id, address, service }) => ({ id, address, service, folder: "" }));
  const removed = [...before.removed, ...membersOf(before).filter((id) => !ids.includes(id))];
  return { ...simpleMembership(ids, [], members), removed: removed.sort((a, b) => a - b) };
}
