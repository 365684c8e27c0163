/** Makes the data folder of a replica in a new epoch. */
import { cp, mkdir, rm } from "node:fs/promises";
import { nodeId } from "../../lib/core/brands.js";
import type { Disk, Env } from "../../lib/runtime/env.js";
import { readSnapshotFile, type SnapshotFileFacts, writeSnapshotFile } from "../../manager/raft/index.js";
import { restoreFromFile } from "../../manager/restored-replica.js";
import { configOf, type ManagerSettings } from "../../manager/settings.js";
import { readStoppedReplica } from "../../manager/stopped-replica.js";
import { failed } from "../certs/files.js";

/** Verifies a whole snapshot file, and returns its metadata. */
export async function snapshotFacts(disk: Disk, path: string): Promise<SnapshotFileFacts> {
  const file = await readSnapshotFile(disk, path);
  await file.close();
  return file.facts;
}

/** Creates the replica's data folder from a snapshot file. All replicas in the settings become voters. */
export async function restoreReplica(disk: Disk, path: string, settings: ManagerSettings): Promise<SnapshotFileFacts> {
  const { clusterId, clusterEpoch, dataFolder: folder, replicas } = settings;
  const file = await readSnapshotFile(disk, path);
  await restoreFromFile({
    disk,
    folder,
    owner: { clusterId, clusterEpoch, nodeId: nodeId(settings.nodeId) },
    voters: replicas.map((one) => ({ id: nodeId(one.nodeId), address: one.raftAddress, service: one.apiAddress })),
    file,
  }).finally(() => file.close());
  return file.facts;
}

/**
 * Restores from the folder of a stopped replica. Reads a copy, because opening a store creates files, and the replica
 * could not use files that root owns.
 */
export async function succeedReplica(
  env: Pick<Env, "disk" | "clock">,
  {
    former,
    next,
    warn,
  }: { readonly former: ManagerSettings; readonly next: ManagerSettings; readonly warn: (line: string) => void },
): Promise<void> {
  const copy = `${next.dataFolder}/former`;
  try {
    await mkdir(next.dataFolder, { recursive: true, mode: 0o700 })
      .then(() => cp(`${former.dataFolder}/`, copy, { recursive: true }))
      .catch((caught: unknown) => Promise.reject(failed("write", copy, caught)));
    const config = configOf({ ...former, dataFolder: copy });
    const { parts, damage } = await readStoppedReplica({ ...env, log: { error: warn } }, config, true);
    if (damage !== null) warn(`${former.dataFolder} is damaged, so changes may be missing: ${damage}`);
    await writeSnapshotFile(env.disk, `${copy}/state.snap`, parts);
    await restoreReplica(env.disk, `${copy}/state.snap`, next);
  } finally {
    await rm(copy, { recursive: true, force: true });
  }
}
