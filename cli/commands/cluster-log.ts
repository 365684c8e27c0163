/** `ananta cluster log`: prints the Raft log of a stopped Manager. It reads a copy, so the folder stays as it is. */
import { Command } from "commander";
import { cp, mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { AnantaError } from "../../lib/core/errors.js";
import { readSettings } from "../../lib/settings/settings.js";
import { configOf, managerSettings } from "../../manager/settings.js";
import { readStoredLog, type StoredLog } from "../../manager/stored-log.js";
import { failed } from "../certs/files.js";
import type { Context } from "../context.js";
import { EXIT } from "../terminal/exit-codes.js";
import { type Format, formatOption, isStructured, serializeAs } from "../terminal/output.js";

const PROBE_MS = 500;

export const logCommand = (context: Context): Command =>
  new Command("log")
    .description("print the Raft log of a stopped replica, without changing its data folder")
    .requiredOption("--config <file>", "the replica's settings")
    .addOption(formatOption(["table", "json", "yaml"]))
    .action(context.runs(print));

async function print(context: Context, command: Command) {
  const { config, output } = command.opts<{ readonly config: string; readonly output: Format }>();
  const log = await readCopy(context, config);
  if (isStructured(output)) context.print(serializeAs("RaftLog", log, output));
  else context.print(render(context, log));
  return EXIT.ok;
}

async function readCopy({ shell: { env } }: Context, settingsFile: string): Promise<StoredLog> {
  const settings = readSettings(managerSettings, { argv: ["--config", settingsFile], env: {} });
  const { dataFolder, nodeId, replicas } = settings;
  const address = replicas.find((one) => one.nodeId === nodeId)?.raftAddress;
  // A copy of the folder of a running replica could look corrupt.
  if (address !== undefined && (await env.network.probe(address, PROBE_MS)) === "listening")
    throw new AnantaError(
      "FAILED_PRECONDITION",
      `replica ${nodeId} runs at ${address}; stop it, or use: ananta history`,
    );
  if (!(await env.disk.list(dataFolder)).includes("log"))
    throw new AnantaError("NOT_FOUND", `the folder ${dataFolder} holds no replica's data`);
  const copy = await mkdtemp(join(tmpdir(), "ananta-log-")).catch((caught: unknown) =>
    Promise.reject(failed("write to", tmpdir(), caught)),
  );
  try {
    const filter = (path: string): boolean => path !== join(dataFolder, "history");
    await cp(`${dataFolder}/`, copy, { recursive: true, dereference: true, filter }).catch((caught: unknown) =>
      Promise.reject(failed("read", dataFolder, caught)),
    );
    return await readStoredLog(env, configOf({ ...settings, dataFolder: copy }));
  } finally {
    await rm(copy, { recursive: true, force: true });
  }
}

function render(context: Context, { term, votedFor, commitIndex, snapshotIndex, damage, entries }: StoredLog): string {
  const fields: (readonly [string, string])[] = [
    ["Term", votedFor === null ? String(term) : `${term}, voted for ${votedFor}`],
    ["Snapshot", snapshotIndex === 0 ? "none" : `up to index ${snapshotIndex}`],
    ["Committed", `at least up to index ${commitIndex}`],
    ...(damage === null ? [] : [["Damage", damage] as const]),
  ];
  const rows = entries.flatMap((entry) => {
    const time = entry.atMs === null ? "" : new Date(entry.atMs).toISOString();
    return entry.commands.map(({ kind, actor, subject }) => [entry.index, entry.term, time, kind, actor, subject]);
  });
  return `${context.fields(fields)}\n${context.table(["INDEX", "TERM", "TIME", "COMMAND", "ACTOR", "SUBJECT"], rows)}`;
}
