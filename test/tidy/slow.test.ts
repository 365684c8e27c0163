/** The lists of slow tests stay in step with the files, and keep no promise out of the gate. */
import { existsSync } from "node:fs";
import { describe, expect, test } from "vitest";
import { PROMISES, promisesIn, WITH_KERNEL } from "../promises.js";
import { LONGEST, SLOW } from "../slow.js";

const exists = (name: string): boolean => existsSync(new URL(`../${name}.test.ts`, import.meta.url));

test("test/slow.ts names only files that exist", () => {
  expect(SLOW.filter((name) => !exists(name))).toEqual([]);
  expect(LONGEST.filter((name) => !SLOW.includes(name))).toEqual([]);
});

test("the table of promises is read row by row, also a row without a test", () => {
  const page = "Text\n\n| promise | tests |\n|---|---|\n| A | [a](a.test.ts), [b](../c/b.test.ts) |\n| B | none |\n";
  expect(promisesIn(page)).toEqual([
    { text: "A", tests: ["site/a", "c/b"] },
    { text: "B", tests: [] },
  ]);
  expect(PROMISES.length).toBeGreaterThanOrEqual(23);
});

describe.each(PROMISES)("$text", ({ tests }) => {
  test("has all its tests in the gate, and one that runs with the eBPF programs", () => {
    expect(tests.filter((name) => !exists(name) || LONGEST.includes(name))).toEqual([]);
    expect(tests.filter((name) => WITH_KERNEL.includes(name))).not.toEqual([]);
  });
});
