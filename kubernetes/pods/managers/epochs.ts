/** Builds the Managers' record for a new cluster epoch, or for existing Managers that the keeper adopts. */
import type { Backup } from "./backups.js";
import { EPOCH } from "./manifests.js";
import { voterSetsOf } from "./plan.js";
import { type ManagerRecord, newMember } from "./record.js";
import type { Workload } from "./workload.js";

/** Number of node ids to skip if the record was lost. Managers that have left no trace may have used them. */
const SKIPPED_IDS = 100;

/** Returns a record with one Manager, which restores the backup, or bootstraps an empty site if there is none. */
export function nextEpoch(before: ManagerRecord, backup: Backup | null, hasClaim: boolean): ManagerRecord {
  const id = Math.max(before.nextId, backup?.nextId ?? 0);
  return {
    epoch: Math.max(before.epoch, backup?.epoch ?? 0) + 1,
    nextId: id + 1,
    members: [newMember({ id, start: backup === null ? "found" : "restore", backup: backup?.secrets ?? [], hasClaim })],
    voters: [id],
    proposed: null,
    former: [...before.former, ...voterSetsOf(before)],
    hasServed: false,
  };
}

/** Builds a record where none exists: for a new site, for a site of release 0.3.0, or after a deletion. */
export function firstRecord(workload: Workload, backup: Backup | null, hasClaim: boolean): ManagerRecord {
  const { pods, claims, statefulIds } = workload;
  const disks = [
    ...[...claims].filter(([, { status }]) => status?.phase === "Bound"),
    ...[...pods].filter(([id, { spec }]) => !claims.has(id) && spec.nodeName !== undefined),
  ].map(([id, { metadata }]) => ({ id, epoch: metadata.annotations?.[EPOCH] }));
  const isOfSiteOperator = backup !== null || disks.some((disk) => disk.epoch !== undefined);
  const lastId = Math.max(statefulIds, ...pods.keys(), ...claims.keys(), backup?.nextId ?? 0);
  const epoch = Math.max(backup?.epoch ?? 0, ...disks.map((disk) => Number(disk.epoch ?? 1)));
  const found = disks.flatMap((disk) => (Number(disk.epoch ?? 1) === epoch ? disk.id : [])).sort((a, b) => a - b);
  // Release 0.3.0 began with 1, 3 or 5 voters, which its Raft log does not list. So round up to an odd number.
  const voters = isOfSiteOperator || found.length === 0 ? found : Array.from({ length: lastId | 1 }, (_, at) => at + 1);
  const record = {
    epoch,
    nextId: Math.max(lastId, ...voters) + 1 + (isOfSiteOperator ? SKIPPED_IDS : 0),
    members: voters.map((id) => newMember({ id, start: "adopt", peers: voters, hasClaim: claims.has(id) })),
    voters,
    proposed: null,
    former: [],
    hasServed: true,
  };
  return voters.length > 0 ? record : nextEpoch(record, backup, hasClaim);
}
