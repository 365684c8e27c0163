/** A released feature level is closed. A feature may get another name, in its line of levels.txt too. */
import { join } from "node:path";
import { expect, test } from "vitest";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import { definitionOf, KINDS } from "../../lib/objects/kinds.js";
import { COMMANDS } from "../../manager/state/commands/commands.js";
import { CHANGE_SERVERS } from "../../manager/state/servers/server-changes.js";
import { levelLines } from "./level-lines.js";
import { promised } from "./lists.js";
import { NEWEST_RELEASE } from "./releases.js";

const NEXT = NEWEST_RELEASE.featureLevel + 1;
const released = promised(join(import.meta.dirname, "../.."), "levels");
const present = levelLines({ LEVEL_OF, KINDS, definitionOf, COMMANDS, CHANGE_SERVERS });

test(`each feature, command and field that no release has belongs to level ${NEXT}`, () => {
  expect(present.filter((line) => !released.includes(line) && Number.parseInt(line) !== NEXT)).toEqual([]);
});

test("each released feature, command and field keeps its level", () => {
  expect(Math.max(...released.map((line) => Number.parseInt(line)))).toBe(NEWEST_RELEASE.featureLevel);
  expect(released.filter((line) => !present.includes(line))).toEqual([]);
});
