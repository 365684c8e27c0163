/** The list of slow tests stays in step with the files. */
import { existsSync } from "node:fs";
import { expect, test } from "vitest";
import { LONGEST, SLOW } from "../slow.js";

test("test/slow.ts names only files that exist", () => {
  expect(SLOW.filter((name) => !existsSync(new URL(`../${name}.test.ts`, import.meta.url)))).toEqual([]);
  expect(LONGEST.filter((name) => !SLOW.includes(name))).toEqual([]);
});
