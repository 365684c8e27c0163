/**
 * Each module of a release can be imported by its path of that time. A module that moves needs a line in
 * scripts/former-paths.txt. One that is deleted without a successor gets `# reason` in modules.txt.
 */
import { join } from "node:path";
import { expect, test } from "vitest";
import { forwardings, hasSource, readMoves } from "./former-paths.js";
import { readList } from "./lists.js";

const ROOT = join(import.meta.dirname, "../..");
const released = readList(ROOT, "modules");
const forwarded = forwardings(ROOT);

function exists(file: string): boolean {
  const path = file.replace(/^dist\//, "");
  return path.startsWith("proto/gen/") || hasSource(ROOT, path) || forwarded.has(path);
}

test("the path of each released module leads to a module, unless the list says why it does not", () => {
  expect(released.size).toBeGreaterThan(800);
  const gone = [...released.keys()].filter((file) => !exists(file));
  expect(gone).toEqual([...released].flatMap(([path, reason]) => (reason === null ? [] : [path])));
});

test("each move leads from a path without a source to one with a source", () => {
  const paths = [...forwarded.keys()];
  const isUsed = (former: string): boolean => paths.some((path) => path.startsWith(former));
  expect(readMoves(ROOT).filter(({ former }) => !isUsed(former))).toEqual([]);
});
