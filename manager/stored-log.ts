/** Reads the log of a stopped replica for operators. Fields of commands are omitted: some are secret keys. */
import type { Env } from "../lib/runtime/env.js";
import type { ManagerConfig } from "./config.js";
import { readLog } from "./raft/index.js";
import type { Command } from "./state/commands/commands.js";
import { decodeBatch } from "./state/index.js";

export interface LoggedCommand {
  readonly kind: string;
  /** Names of the objects or processes that the command changes. Secrets are left out, so it may be empty. */
  readonly subject: string;
  readonly actor: string;
}

export interface LoggedEntry {
  readonly index: number;
  readonly term: number;
  /** Wall clock of its leader in ms since 1970; null: the entry has none. */
  readonly atMs: number | null;
  readonly commands: readonly LoggedCommand[];
}

export interface StoredLog {
  readonly term: number;
  readonly votedFor: number | null;
  /** The entries up to here are committed. Later ones may be. */
  readonly commitIndex: number;
  readonly snapshotIndex: number;
  /** Reason why the replica does not vote, or null. */
  readonly damage: string | null;
  readonly entries: readonly LoggedEntry[];
}

/** Pass a copy of the folder: opening writes files. Rejects with NOT_FOUND, WRONG_CLUSTER or STORAGE_DAMAGED. */
export async function readStoredLog({ disk, clock }: Pick<Env, "disk" | "clock">, config: ManagerConfig) {
  const { clusterId, clusterEpoch, nodeId, dataFolder: folder } = config;
  const log = await readLog({ disk, clock, folder, owner: { clusterId, clusterEpoch, nodeId } });
  const entries = log.entries.map(({ index, term, payload, membership }): LoggedEntry => {
    const own = (kind: string, subject = ""): LoggedEntry => {
      return { index, term, atMs: null, commands: [{ kind, subject, actor: "" }] };
    };
    if (membership !== undefined) {
      const lists = (["voters", "outgoing", "learners"] as const).filter((list) => membership[list].length > 0);
      return own("membership", lists.map((list) => `${list} ${membership[list].join(",")}`).join("; "));
    }
    if (payload.length === 0) return own("new-leader");
    const { wallMs, commands } = decodeBatch(payload);
    const logged = commands.map(({ command, actor = "" }) => ({
      kind: command.kind,
      subject: subjectOf(command),
      actor,
    }));
    return { index, term, atMs: wallMs, commands: logged };
  });
  const { hardState, commitIndex, snapshot, damage } = log;
  return { ...hardState, commitIndex, snapshotIndex: snapshot?.meta.index ?? 0, damage, entries } satisfies StoredLog;
}

function subjectOf(command: Command): string {
  if (command.kind === "apply-objects" || command.kind === "delete-objects")
    return command.objects.map(({ ref }) => `${ref.kind}/${ref.tenant}/${ref.name}`).join(", ");
  if (command.kind === "change-servers") return command.change.kind;
  return "name" in command ? command.name : "";
}
