/** The build's forwarding modules, in a small package. */
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { writeForwardings } from "./former-paths.js";

let root = "";
beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), "ananta-former-"));
});
afterEach(() => rmSync(root, { recursive: true }));

function write(files: Readonly<Record<string, string>>): void {
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  }
}

function build(moves: string, files: Readonly<Record<string, string>>): void {
  write({ "scripts/former-paths.txt": moves, ...files });
  writeForwardings(root);
}

const built = (path: string): string => readFileSync(join(root, "dist", path), "utf8");

test("a module is followed through all its moves and renamings, and has types", () => {
  build("a/ b/\nb/x.js c/y.js First=Second\nc/y.js c/z.js Second=Third # a comment", { "c/z.ts": "" });
  expect(built("c/y.js")).toBe('export * from "./z.js";\nexport { Third as Second } from "./z.js";\n');
  expect(built("a/x.js")).toContain('export * from "../c/z.js";\n');
  expect(built("a/x.js")).toContain('export { Third as First } from "../c/z.js";\n');
  expect(built("a/x.d.ts")).toBe(built("a/x.js"));
});

test("a path that has a source keeps its module, and the output of a deleted source is replaced", () => {
  build("a/ b/", { "a/x.ts": "", "b/x.ts": "", "b/y.ts": "", "dist/a/x.js": "own", "dist/a/y.js": "old" });
  expect(built("a/x.js")).toBe("own");
  expect(built("a/y.js")).toBe('export * from "../b/y.js";\n');
});

test("tests, and moves that lead nowhere, get no module", () => {
  build("a/ b/\na/gone.js b/gone.js", { "b/x.test.ts": "", "dist/b/gone.js": "old" });
  expect(existsSync(join(root, "dist/a"))).toBe(false);
});

test("other files are copied", () => {
  build("a/x.bpf.o b/x.bpf.o", { "b/x.bpf.o": "object" });
  expect(built("a/x.bpf.o")).toBe("object");
});

test.skipIf(process.platform === "win32")("the links of a build of 0.3.0 are replaced, not followed", () => {
  write({ "dist/b/x.js": "x", "dist/b/deep/y.js": "y", "dist/a/other": "" });
  for (const name of ["x.js", "deep"]) symlinkSync(`../b/${name}`, join(root, "dist/a", name));
  build("a/ b/", { "b/x.ts": "", "b/deep/y.ts": "" });
  expect([built("b/x.js"), built("b/deep/y.js")]).toEqual(["x", "y"]);
  expect(built("a/deep/y.js")).toBe('export * from "../../b/deep/y.js";\n');
});

test("a line without a present path is refused", () => {
  expect(() => build("a/x.js", {})).toThrow('"a/x.js" has no present path');
});
