/**
 * `ananta cluster snapshot`: saves and restores the whole state of the Managers as a file. `save` and `backup` ask the
 * running cluster. `restore` works on the data folder of a stopped replica and begins a new epoch of the cluster
 * (docs/reference/operations.md).
 */
import { Command, Option } from "commander";
import { join } from "node:path";
import { writeSnapshotFile, type SnapshotFileFacts } from "../../manager/raft/index.js";
import { readStoppedReplica } from "../../manager/stopped-replica.js";
import { configOf, managerSettings, type ManagerSettings } from "../../manager/settings.js";
import { readSettings } from "../../lib/settings/settings.js";
import { backupName, removeOldBackups } from "../snapshot/backups.js";
import type { Context } from "../context.js";
import { restoreReplica, snapshotFacts } from "../snapshot/restore-replica.js";
import { downloadSnapshot } from "../snapshot/snapshot-download.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import { formatOption, isStructured, serializeAs, type Format } from "../terminal/output.js";

/** Default number of backups to keep. */
const KEEP = 14;
const KEEP_MAX = 10_000;
const NO_HISTORY = [
  "--no-history",
  "leave out the audit log and the past owners of ports, so that releases up to 0.2.0 read the file",
] as const;

interface SaveOptions {
  readonly stale?: boolean;
  readonly config?: string;
  readonly history: boolean;
}

export function snapshotCommand(context: Context): Command {
  const snapshot = new Command("snapshot").description("the Manager's whole state as a file");
  snapshot
    .command("save <file>")
    .description("save the state, including every acknowledged change, from one of the replicas")
    .option("--stale", "without a majority: save what the first replica that answers has, and say what may be missing")
    .addOption(
      new Option("--config <file>", "without a majority: read the data folder of this stopped replica").conflicts(
        "stale",
      ),
    )
    .option(...NO_HISTORY)
    .action(context.runs(save));
  snapshot
    .command("backup <folder>")
    .description("save the state to a new file in this folder, check it, and remove the oldest files")
    .option("--keep <count>", "number of files that stay", String(KEEP))
    .option(...NO_HISTORY)
    .action(context.runsWithOptions(backup));
  snapshot
    .command("status <file>")
    .description("check a snapshot file and show what it contains")
    .addOption(formatOption(["table", "json", "yaml"]))
    .action(context.runs(status));
  snapshot
    .command("restore <file>")
    .description("make the empty data folder of one replica from it; the cluster begins a new epoch")
    .requiredOption("--config <file>", "the replica's settings, with the new clusterEpoch and all replicas")
    .action(context.runs(restore));
  return snapshot;
}

async function save(context: Context, path: string, command: Command) {
  const { stale = false, config, history: withHistory } = command.opts<SaveOptions>();
  const facts =
    config === undefined
      ? await downloadSnapshot(context, command, path, { stale, withHistory })
      : await saveStopped(context, path, { config, withHistory });
  context.print(describe(context, path, facts));
  return EXIT.ok;
}

async function saveStopped(
  context: Context,
  path: string,
  { config, withHistory }: { readonly config: string; readonly withHistory: boolean },
): Promise<SnapshotFileFacts> {
  const { env } = context.shell;
  const settings = configOf(readSettings(managerSettings, { argv: ["--config", config], env: {} }));
  const log = { error: (event: string) => context.notify(event) };
  const { parts, commitIndex, damage } = await readStoppedReplica({ ...env, log }, settings, withHistory);
  const facts = await writeSnapshotFile(env.disk, path, parts);
  const { index } = facts.snapshot.meta;
  context.notify(`replica ${settings.nodeId} is stopped: changes after index ${index} are missing`);
  if (commitIndex < index)
    context.notify(`changes after index ${commitIndex} are included, and may not have been acknowledged`);
  if (damage !== null) context.notify(`its data folder is damaged: ${damage}`);
  return facts;
}

function parseKeep(text: string): number {
  const keep = Number(text);
  if (/^[0-9]+$/.test(text) && keep >= 1 && keep <= KEEP_MAX) return keep;
  throw new UsageError(`--keep: "${text}" is not a number of files; use 1 to ${KEEP_MAX}`);
}

async function backup(context: Context, folder: string, options: { readonly keep: string }, command: Command) {
  const keep = parseKeep(options.keep);
  const { disk, clock } = context.shell.env;
  const name = backupName(clock.wallMs());
  const path = join(folder, name);
  await downloadSnapshot(context, command, path, { stale: false, withHistory: command.opts<SaveOptions>().history });
  const facts = await snapshotFacts(disk, path); // reads the file back and verifies it
  const removed = await removeOldBackups(disk, folder, { keep, made: name });
  context.print(describe(context, path, facts));
  for (const old of removed) context.print(`removed ${join(folder, old)}\n`);
  return EXIT.ok;
}

async function status(context: Context, path: string, command: Command) {
  const { output } = command.opts<{ readonly output: Format }>();
  const facts = await snapshotFacts(context.shell.env.disk, path);
  if (isStructured(output)) {
    const { meta, byteCount, digest } = facts.snapshot;
    const { clusterId, clusterEpoch } = facts;
    const { voters, learners } = meta.membership;
    const { index, term } = meta;
    const document = { path, clusterId, clusterEpoch, index, term, voters, learners, byteCount, digest };
    context.print(serializeAs("SnapshotFile", document, output));
  } else context.print(describe(context, path, facts));
  return EXIT.ok;
}

async function restore(context: Context, path: string, command: Command) {
  const { config } = command.opts<{ readonly config: string }>();
  const settings: ManagerSettings = readSettings(managerSettings, { argv: ["--config", config], env: {} });
  context.progress.show(`restoring ${settings.dataFolder}`);
  const facts = await restoreReplica(context.shell.env.disk, path, settings);
  context.print(
    `node ${settings.nodeId}: ${settings.dataFolder} holds the state at index ${facts.snapshot.meta.index}, ` +
      `as epoch ${settings.clusterEpoch} (the file is of epoch ${facts.clusterEpoch})\n`,
  );
  context.notify("Restore the other replicas from the same file, then start all of them with the same settings.");
  if (settings.serverFolder !== undefined)
    context.notify("Its unit must learn of the new folder, so start this one with: ananta restart");
  return EXIT.ok;
}

function describe(context: Context, path: string, { clusterId, clusterEpoch, snapshot }: SnapshotFileFacts): string {
  const { meta, byteCount, digest } = snapshot;
  return context.fields([
    ["File", path],
    ["Cluster", `${clusterId}, epoch ${clusterEpoch}`],
    ["State", `index ${meta.index}, term ${meta.term}`],
    ["Voters", meta.membership.voters.join(", ")],
    ["Size", `${byteCount} bytes`],
    ["Digest", digest],
  ]);
}
