/**
 * Compares the codec with the recordings in `golden-commands.txt`. A recording is a paragraph: a command as JSON (with
 * or without origin and actor), then what the log stores for it, from the feature level at the start of each line on.
 *
 *     {"kind":"remove-host","name":"host-1"}
 *     1 refused: remove-host needs level 6
 *     6 ["remove-host","host-1"]
 *
 * Nothing rewrites the file. The lines of levels 1 to 8 come from the build of release 0.3.0.
 */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import type { LogIndex } from "../../../../lib/core/brands.js";
import { AnantaError } from "../../../../lib/core/errors.js";
import { FEATURE_LEVEL_MAX } from "../../../../lib/core/feature-level.js";
import type { Field } from "../../../../manager/state/commands/command-fields.js";
import {
  type Command,
  type CommandBatch,
  COMMANDS,
  type SubmittedCommand,
} from "../../../../manager/state/commands/commands.js";
import { decodeBatch, encodeBatch } from "../../../../manager/state/index.js";
import { CHANGE_SERVERS } from "../../../../manager/state/servers/server-changes.js";

const RECORDINGS = readFileSync(new URL("golden-commands.txt", import.meta.url), "utf8")
  .trim()
  .split("\n\n")
  .slice(1)
  .map((paragraph) => {
    const [json = "", ...lines] = paragraph.split("\n");
    const parsed = JSON.parse(json) as Command | SubmittedCommand;
    const submitted = "kind" in parsed ? { origin: null, command: parsed } : parsed;
    return { json, submitted, lines };
  });

const batchOf = (submitted: SubmittedCommand, level: number): CommandBatch => ({
  formatVersion: level + 1,
  clusterTimeMs: 1234.5,
  wallMs: 1_700_000_000_000,
  muxSafeIndex: 7 as LogIndex,
  commands: [submitted],
});

/** The log entry of `batchOf` with one stored command. */
const entryOf = (stored: string, level: number): string =>
  `${String.fromCharCode(level + 1)}[1234.5,1700000000000,7,[${stored}]]`;

function written(batch: CommandBatch): string {
  try {
    return Buffer.from(encodeBatch(batch)).toString();
  } catch (caught) {
    if (!(caught instanceof AnantaError) || caught.code !== "FAILED_PRECONDITION") throw caught;
    return `refused: ${String(caught.facts["path"])} needs level ${String(caught.facts["featureLevel"])}`;
  }
}

test.each(RECORDINGS)("$json is written and read as recorded, at every level", ({ submitted, lines }) => {
  for (let level = 1; level <= FEATURE_LEVEL_MAX; level++) {
    const line = lines.findLast((one) => Number.parseInt(one) <= level) ?? "";
    const stored = line.slice(line.indexOf(" ") + 1);
    const isRefused = stored.startsWith("refused");
    expect(written(batchOf(submitted, level)), `level ${level}`).toBe(isRefused ? stored : entryOf(stored, level));
    if (isRefused) continue;
    const { actor: _, ...withoutActor } = submitted;
    const read = decodeBatch(Buffer.from(entryOf(stored, level)));
    expect(read).toStrictEqual(batchOf(stored.startsWith('["@') ? submitted : withoutActor, level));
    // Snapshots contain parts of commands, with their fields in this order.
    expect(JSON.stringify(read.commands[0]?.command)).toBe(JSON.stringify(submitted.command));
  }
});

const COMMANDS_RECORDED = RECORDINGS.map(({ submitted }) => submitted.command);
const CHANGES_RECORDED = COMMANDS_RECORDED.flatMap((one) => (one.kind === "change-servers" ? [one.change] : []));

test.each([
  ...COMMANDS.rows.map((row) => ({ ...row, recorded: COMMANDS_RECORDED })),
  ...CHANGE_SERVERS.fields.change.rows.map((row) => ({ ...row, recorded: CHANGES_RECORDED })),
])("$kind has a recording with each of its fields, and one without each optional field", (row) => {
  const keys = row.recorded.flatMap((one) => (one.kind === row.kind ? [Object.keys(one)] : []));
  expect(new Set(keys.flat())).toEqual(new Set(["kind", ...Object.keys(row.fields)]));
  for (const [name, { since }] of Object.entries<Field>(row.fields))
    expect(
      keys.some((known) => !known.includes(name)),
      name,
    ).toBe(since !== undefined);
});
