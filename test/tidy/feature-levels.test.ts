/** docs/reference/older-releases.md names the formats of each feature level, and the first commit that writes them. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { commandFormatOf } from "../../manager/state/commands/commands.js";
import { snapshotFormatOf } from "../../manager/state/snapshot/snapshot-lines.js";
import { NEWEST_RELEASE } from "../released/releases.js";

test("the upgrade procedure has a row for each feature level", () => {
  const page = readFileSync(new URL("../../docs/reference/older-releases.md", import.meta.url), "utf8");
  const rows = [...page.matchAll(/^\| (\d+) \| format (\d+) \| format (\d+) \| (\S+) \|/gm)].map((row) => row.slice(1));
  const levels = Array.from({ length: FEATURE_LEVEL_MAX }, (_, at) => at + 1);
  expect(rows.map(([level, entries, snapshots]) => [level, entries, snapshots].map(Number))).toEqual(
    levels.map((level) => [level, commandFormatOf(level), snapshotFormatOf(level)]),
  );
  for (const [level, , , commit] of rows)
    expect(commit).toMatch(Number(level) > NEWEST_RELEASE.featureLevel ? /^unreleased$/ : /^[0-9a-f]{7}$/);
});
