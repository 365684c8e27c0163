/**
 * Reads the data folder of a stopped replica as a snapshot file, for a cluster that has lost its majority. The state
 * includes the whole log: the replica may not have learned that its last entries were committed, and no client was told
 * that they failed.
 */
import type { LogIndex } from "../lib/core/brands.js";
import { AnantaError } from "../lib/core/errors.js";
import type { Env, Log } from "../lib/runtime/env.js";
import type { ManagerConfig } from "./config.js";
import { HISTORY_STORES, historyFolder, historyFrames } from "./history/history-backup.js";
import { readRecords } from "./history/records.js";
import { exportDataFolder, snapshotFileParts } from "./raft/index.js";
import { createStateMachine, decodeBatch } from "./state/index.js";

/** File in the data folder of a replica that was left out of a restore. Such a replica does not start. */
export const SUPERSEDED_FILE = "superseded";

type Machine = Pick<Env, "disk" | "clock"> & { readonly log: Pick<Log, "error"> };

export interface StoppedReplica {
  readonly parts: AsyncIterable<Uint8Array>;
  /** Last entry that the replica knew to be committed. */
  readonly commitIndex: LogIndex;
  /** Reason why its log may be shorter than it was; null: it is intact. */
  readonly damage: string | null;
}

/** Rejects with NOT_FOUND, WRONG_CLUSTER, STORAGE_DAMAGED, and with STORAGE_LOCKED while the replica runs. */
export async function readStoppedReplica(
  machine: Machine,
  config: ManagerConfig,
  withHistory: boolean,
): Promise<StoppedReplica> {
  const { clusterId, clusterEpoch, nodeId, dataFolder: folder } = config;
  const state = createStateMachine();
  const { snapshot, chunks, commitIndex, damage } = await exportDataFolder({
    disk: machine.disk,
    clock: machine.clock,
    folder,
    owner: { clusterId, clusterEpoch, nodeId },
    founders: config.replicas.map((one) => ({ id: one.nodeId, address: one.raftAddress, service: one.apiAddress })),
    stateMachine: {
      restore: (parts, index) => state.restore(parts, index),
      apply(entries) {
        for (const { payload, index } of entries) state.apply(decodeBatch(payload), index);
      },
      snapshot: () => state.snapshot(),
    },
  });
  if (state.site === null) throw new AnantaError("NOT_FOUND", `the replica in ${folder} holds no state`);
  const history = withHistory ? histories(machine, historyFolder(folder), snapshot.meta.index) : null;
  return { parts: snapshotFileParts({ clusterId, clusterEpoch, snapshot }, chunks, history), commitIndex, damage };
}

async function* histories({ disk, log }: Machine, folder: string, index: LogIndex): AsyncGenerator<Uint8Array, void> {
  const present = await disk.list(folder);
  for (const name of HISTORY_STORES.filter((one) => present.includes(one))) {
    const store = await disk.openStore(`${folder}/${name}`);
    try {
      yield* historyFrames(name, readRecords(store, log, {}), index);
    } finally {
      await store.close();
    }
  }
}
