/** Backups and restores of the Managers of a site on virtual time, while its MUXes and hosts go on. */
import { nodeId } from "../../lib/core/brands.js";
import { CLUSTER_SAVE_SNAPSHOT } from "../../manager/api/methods.js";
import { readSnapshotFile, writeSnapshotFile } from "../../manager/raft/index.js";
import { restoreFromFile } from "../../manager/restored-replica.js";
import { CLUSTER_ID, replicaName } from "./virtual-managers.js";
import type { WholeSite } from "./whole-site.js";

export type Backup = readonly Uint8Array[];

/** Saves the leader's state, or that of the named replica as it is. */
export async function backUp({ world, managers }: WholeSite, replica?: number): Promise<Backup> {
  const channel = world.env("operator").network.connect(managers.apiAddresses[(replica ?? managers.leader()!) - 1]!);
  const parts: Uint8Array[] = [];
  const error = await world.run(
    new Promise<Error | null>((closed) => {
      channel.subscribe(CLUSTER_SAVE_SNAPSHOT, { stale: replica !== undefined }).listen({
        message: (part) => parts.push(Uint8Array.from(part.data ?? [])),
        closed,
      });
    }),
  );
  channel.close();
  if (error !== null) throw error;
  return parts;
}

/** Replaces all Managers by the first `count`, restored from the backup. Resolves when they have started. */
export async function restore(
  { world, managers }: WholeSite,
  backup: Backup,
  { clusterEpoch = 2, count = managers.replicas.length } = {},
): Promise<void> {
  for (const manager of managers.running) managers.kill(manager.raftStatus().id);
  const replicas = managers.replicas.slice(0, count);
  const voters = replicas.map((one) => ({ id: one.nodeId, address: one.raftAddress, service: one.apiAddress }));
  const [path, folder] = [`/backup-${clusterEpoch}.snap`, `/restored-${clusterEpoch}`];
  for (const { id } of voters) {
    const { disk } = world.restart(replicaName(id));
    await world.run(writeSnapshotFile(disk, path, backup));
    const file = await world.run(readSnapshotFile(disk, path));
    const owner = { clusterId: CLUSTER_ID, clusterEpoch, nodeId: nodeId(id) };
    await world.run(restoreFromFile({ disk, file, folder, owner, voters }).finally(() => file.close()));
  }
  for (const { id } of voters)
    await managers.start(id, { dataFolder: folder, clusterEpoch, bootstrap: false, replicas });
}
