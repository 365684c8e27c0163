/** The build and its package keep what the releases had (docs/reference/stable-interface.md). */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join, posix } from "node:path";
import { beforeAll, describe, expect, test } from "vitest";
import { promised } from "../released/lists.js";
import { resolveModules } from "../released/resolve-modules.js";

const ROOT = join(import.meta.dirname, "../..");
const output = (program: string, ...args: readonly string[]): string =>
  execFileSync(program, args, { cwd: ROOT, encoding: "utf8", stdio: "pipe", maxBuffer: 2 ** 26 });

test("no part of the released interface has disappeared", () => {
  const present = new Set(output(process.execPath, "dist/test/released/main.js").split("\n"));
  const released = promised(ROOT, "interface");
  expect(released.length).toBeGreaterThan(2_000);
  expect(released.filter((line) => !present.has(line))).toEqual([]);
});

test.each([
  ["dist/client/index.js", "dist/lib/client/index.js"],
  ["dist/runtime/node/env.js", "dist/lib/runtime/node/env.js"],
  ["dist/fabric/site.js", "dist/sandbox/site.js"],
  ["dist/linux/bfd/packet.js", "dist/mux/routing/bfd/packet.js"],
])("the file %s has the exports of %s", (former, present) => {
  const script = `
    import { deepStrictEqual, ok } from "node:assert";
    import * as former from "./${former}";
    import * as present from "./${present}";
    ok(Object.keys(present).length > 0);
    deepStrictEqual({ ...former }, { ...present });`;
  expect(output(process.execPath, "--input-type=module", "--eval", script)).toBe("");
});

describe("the package", () => {
  let files: readonly string[] = [];
  const absent = (paths: readonly string[]): readonly string[] =>
    paths.filter((path) => !files.some((file) => file === path || file.startsWith(`${path}/`)));
  const matches = (file: string, pattern: RegExp): readonly string[] =>
    [...readFileSync(join(ROOT, file), "utf8").matchAll(pattern)].map(([, path = ""]) => path);

  beforeAll(() => {
    const [archive] = JSON.parse(output("npm", "pack", "--dry-run", "--json")) as [{ files: { path: string }[] }];
    files = archive.files.map(({ path }) => path);
  });

  test("has the module behind each released path", () => {
    const modules = resolveModules(ROOT, promised(ROOT, "modules"));
    const forwardedTo = modules.flatMap((module) =>
      matches(module, /^export \* from "(\..+)";$/gm).map((path) => posix.join(posix.dirname(module), path)),
    );
    expect(forwardedTo.length).toBeGreaterThan(200);
    expect(absent([...modules, ...forwardedTo])).toEqual([]);
  });

  test("has the files behind the former paths of BPF objects and of the console", () => {
    const programs = ["host", "host-bridge", "local", "minimal", "mux", "probes", "trunk"];
    const objects = programs.flatMap((name) => [`linux/bpf/${name}.bpf.o`, `lib/linux/bpf/${name}.bpf.o`]);
    expect(absent(resolveModules(ROOT, [...objects, "console/index.html"]))).toEqual([]);
  });

  test("has all that its README and its pages link to", () => {
    const pages = files.filter((file) => file === "README.md" || /^docs\/.*\.md$/.test(file));
    const linked = pages.flatMap((page) =>
      matches(page, /\]\((?!https?:)([^)#\s]+?)\/?[)#]/g).map((path) => posix.join(posix.dirname(page), path)),
    );
    expect(linked.length).toBeGreaterThan(100);
    expect(absent(linked)).toEqual([]);
  });

  test("has the pages that its programs name in `--help` and in messages", () => {
    const programs = files.filter((file) => /^dist\/(bundle\/.*\.js|.*usage\.txt)$/.test(file));
    const named = new Set(programs.flatMap((file) => matches(file, /(?<![\w/])(docs\/[\w/-]+\.md)/g)));
    expect(named).toContain("docs/reference/settings.md");
    expect(absent([...named])).toEqual([]);
  });
});
