/**
 * Each module of a release can be imported by its path of that time. A module that moves needs a line in `exports` of
 * package.json. One that is deleted without a successor gets `# reason` in modules.txt.
 */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { readList } from "./lists.js";
import { resolveModules } from "./resolve-modules.js";

const ROOT = join(import.meta.dirname, "../..");
const released = readList(ROOT, "modules");

/** Asks the sources, because dist/ keeps the files of deleted modules. The build itself writes fabric/main.js. */
const hasSource = (file: string): boolean =>
  /^dist\/(proto\/gen\/|fabric\/main\.js$)/.test(file) ||
  existsSync(join(ROOT, file.replace(/^dist\/(.*)js$/, "$1ts")));

test("the path of each released module leads to a module, unless the list says why it does not", () => {
  expect(released.size).toBeGreaterThan(800);
  const files = resolveModules(ROOT, [...released.keys()]);
  const gone = [...released.keys()].filter((_, at) => !hasSource(files[at]!));
  expect(gone).toEqual([...released].flatMap(([path, reason]) => (reason === null ? [] : [path])));
});

test("`exports` hides no module behind a former path", () => {
  const { exports } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as { exports: object };
  const moved = Object.entries(exports).flatMap(([path, target]) => (path === target ? [] : [path.slice(2)]));
  expect(moved.filter((path) => path.endsWith(".js") && hasSource(path))).toEqual([]);
});
