/**
 * A later agent continues with the maps that a release has left in the kernel, and finds them by the names of its
 * programs. These tests need no root. test/linux/take-over.test.ts has the other lines of kernel.txt.
 *
 * A field or constant may get another name, in its line too. Any other change needs a map with a new name, and code
 * that moves the entries; the former lines then get `# reason`.
 */
import { join } from "node:path";
import { expect, test } from "vitest";
import { constantLines, mapsIn, programLines } from "./kernel-lines.js";
import { promised } from "./lists.js";

const ROOT = join(import.meta.dirname, "../..");
const RELEASED = promised(ROOT, "kernel");
const released = (start: string): readonly string[] => RELEASED.filter((line) => line.startsWith(`${start} `));
const missing = (start: string, present: readonly string[]): readonly string[] => {
  expect(released(start)).not.toEqual([]);
  return released(start).filter((line) => !present.includes(line));
};

const MAPS = mapsIn(ROOT);

test.each([...new Set(released("kept").map((line) => line.split(" ")[1]))])(
  "the map %s has its released type, sizes, flags and layout in every object",
  (name) => {
    const declarations = MAPS.filter((map) => map.name === name);
    expect(declarations).not.toEqual([]);
    for (const { lines } of declarations) expect(missing(`map ${name}`, lines)).toEqual([]);
  },
);

test("the programs that outlive a process have their released names", () => {
  expect(missing("program", programLines(ROOT))).toEqual([]);
});

test("the numbers that a process leaves in the kernel have their released values", () => {
  expect(missing("constant", constantLines(ROOT))).toEqual([]);
});
