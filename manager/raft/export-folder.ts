/** Reads the data folder of a stopped replica: its log, or a snapshot with every entry of it. */
import type { LogIndex, Term } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { isCommand } from "./apply-committed.js";
import { simpleMembership } from "./core/membership.js";
import type { Member } from "./core/types.js";
import type { ExportedSnapshot, ReplicatedStateMachine } from "./raft-node.js";
import { exportedSnapshot, readSnapshotChunks } from "./snapshots.js";
import { LevelStorage, type LevelStorageOptions } from "./storage/level-storage.js";

export interface ExportOptions extends Pick<LevelStorageOptions, "disk" | "clock" | "folder" | "owner"> {
  /** Initial members, used if neither the snapshot nor the log has a membership. */
  readonly founders: readonly Omit<Member, "folder">[];
  readonly stateMachine: ReplicatedStateMachine;
}

export interface ExportedFolder extends ExportedSnapshot {
  readonly commitIndex: LogIndex;
  /** Reason why the replica does not vote, or null. */
  readonly damage: string | null;
}

type Place = Omit<ExportOptions, "founders" | "stateMachine">;

/** Opens the folder as a start of the replica does, and rejects with the same errors. NOT_FOUND: it has no log. */
async function open(place: Place) {
  if (!(await place.disk.list(place.folder)).includes("log"))
    throw new AnantaError("NOT_FOUND", `The folder ${place.folder} holds no replica's data.`);
  const storage = new LevelStorage({ ...place, bootstrap: false, join: null });
  const { hardState, snapshot, entries, commitIndex, voting } = await storage.open();
  const damage = voting.kind === "full" || voting.kind === "until-named" ? null : voting.reason;
  const committed = Math.max(commitIndex, snapshot?.meta.index ?? 0) as LogIndex;
  return { storage, log: { hardState, snapshot, entries, commitIndex: committed, damage } };
}

export async function readLog(place: Place): Promise<Awaited<ReturnType<typeof open>>["log"]> {
  const { storage, log } = await open(place);
  await storage.close();
  return log;
}

export async function exportDataFolder({ founders, stateMachine, ...place }: ExportOptions): Promise<ExportedFolder> {
  const { storage, log } = await open(place);
  const { snapshot, entries, commitIndex, damage } = log;
  try {
    const members = founders.map((founder) => ({ ...founder, folder: "" }));
    const ids = members.map(({ id }) => id);
    const base = snapshot?.meta ?? {
      index: 0 as LogIndex,
      term: 0 as Term,
      membership: simpleMembership(ids, [], members),
    };
    if (snapshot !== null) await stateMachine.restore(await readSnapshotChunks(storage, snapshot), base.index);
    const later = entries.filter(({ index }) => index > base.index);
    await stateMachine.apply(later.filter(isCommand));
    const { index, term } = later.at(-1) ?? base;
    const membership = later.findLast((entry) => entry.membership !== undefined)?.membership ?? base.membership;
    return { ...(await exportedSnapshot(stateMachine, { index, term, membership })), commitIndex, damage };
  } finally {
    await storage.close();
  }
}
