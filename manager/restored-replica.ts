/** Makes the data folder of a replica in a new epoch from a snapshot file: its log, and its histories. */
import { firstNumberOf } from "../lib/core/cluster-epoch.js";
import { LEVEL_OF } from "../lib/core/feature-level.js";
import { restoreHistories } from "./history/history-backup.js";
import { restoreDataFolder, type RestoreOptions, type SnapshotFile } from "./raft/index.js";
import { levelOfSnapshotFormat } from "./state/snapshot/snapshot-lines.js";

/** Creates the replica's data folder from the snapshot file. Rejects as `restoreDataFolder` does. */
export async function restoreFromFile(options: Omit<RestoreOptions, "leastIndex" | "prepare">): Promise<void> {
  const { disk, folder, owner, file } = options;
  await restoreDataFolder({
    ...options,
    // Below this feature level, another replica may be restored by an older build, which keeps the file's index.
    leastIndex: (await levelOf(file)) >= LEVEL_OF.risingNumbers ? firstNumberOf(owner.clusterEpoch) : 0,
    prepare: async () => {
      if (file.history !== null) await restoreHistories(disk, folder, file.history());
    },
  });
}

async function levelOf(file: SnapshotFile): Promise<number> {
  for await (const [format] of file.chunks()) if (format !== undefined) return levelOfSnapshotFormat(format);
  return 0;
}
