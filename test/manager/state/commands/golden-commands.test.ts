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
import type { Command, CommandBatch, SubmittedCommand } from "../../../../manager/state/commands/commands.js";
import { decodeBatch, encodeBatch } from "../../../../manager/state/index.js";
import type { ServerChange } from "../../../../manager/state/servers/server-changes.js";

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

const KINDS: Record<Command["kind"] | ServerChange["kind"], true> = {
  activate: true,
  "allocate-snat": true,
  "apply-objects": true,
  "begin-epoch": true,
  bootstrap: true,
  "change-dips": true,
  "change-servers": true,
  "create-token": true,
  "delete-objects": true,
  "drain-host": true,
  "drain-mux": true,
  "expire-hosts": true,
  "fence-host": true,
  forget: true,
  join: true,
  "join-mux": true,
  "leave-mux": true,
  "lose-mux": true,
  "raise-level": true,
  "reclaim-ranges": true,
  "record-action": true,
  "register-host": true,
  "release-snat": true,
  remove: true,
  "remove-host": true,
  "remove-mux": true,
  "renew-hosts": true,
  "report-endpoints": true,
  "report-health": true,
  "restore-vip": true,
  "retire-manager": true,
  "revoke-token": true,
  "start-replica": true,
  tick: true,
  "undrain-host": true,
  "undrain-mux": true,
  "withdraw-vip": true,
};

test("every command and every change of servers has a recording", () => {
  const recorded = RECORDINGS.flatMap(({ submitted: { command } }) =>
    command.kind === "change-servers" ? [command.kind, command.change.kind] : [command.kind],
  );
  expect(new Set(recorded)).toEqual(new Set(Object.keys(KINDS)));
});
