/** `--help` of commands that `npm run` starts: it needs no build and lists every option. */
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { describe, expect, test } from "vitest";

const ROOT = new URL("../../", import.meta.url);
const text = (file: string): string => readFileSync(new URL(file, ROOT), "utf8");
const launch = (...words: readonly string[]) =>
  spawnSync(process.execPath, ["scripts/run.mjs", ...words], { cwd: fileURLToPath(ROOT), encoding: "utf8" });
const help = (...words: readonly string[]): string => launch(...words).stdout;

describe("--help", () => {
  test.each([
    ["start", "sandbox"],
    ["sim", "test/sim"],
    ["chaos", "test/chaos"],
    ["lab", "test/lab"],
    ["diagnosis", "test/lab/diagnosis"],
    ["interface", "test/released"],
    ["upgrade-test", "test/upgrade"],
  ])("npm run %s shows %s/usage.txt", (script, folder) => {
    expect(help(script, "--help")).toBe(text(`${folder}/usage.txt`));
  });

  test("lists every option of the simulator, and of chaos", () => {
    const [, block = ""] = /commandLine\(USAGE, \{\n(.*?)\n\}\);/s.exec(text("test/sim/main.ts")) ?? [];
    const options = [...block.matchAll(/^ {2}"?([a-z-]+)"?: \{/gm)].map(([, name = ""]) => name);
    expect(options.length).toBeGreaterThan(8);
    for (const name of options.filter((option) => option !== "worker"))
      expect(text("test/sim/usage.txt"), name).toContain(`  --${name} `);
    const named = [...text("test/chaos/options.ts").matchAll(/"(--[a-z-]+)"/g)].map(([, name = ""]) => name);
    for (const name of named) expect(text("test/chaos/usage.txt")).toContain(`  ${name} `);
  });

  test("npm test lists each of its own options", () => {
    const { stdout, status } = spawnSync(process.execPath, ["scripts/test.mjs", "--help"], {
      cwd: ROOT,
      encoding: "utf8",
    });
    expect(status).toBe(0);
    for (const name of ["--slow", "--all", "--kernel", "--shuffle"]) expect(stdout).toContain(`  ${name} `);
  });

  test("a benchmark's options come from its sources", () => {
    const told = help("bench", "policy", "--help");
    expect(told).toContain("Usage: npm run bench -- policy [options]");
    expect(told).toMatch(/--runs N +seeds per policy \(default 5\)/);
  });

  test("`npm run bench` lists the benchmarks", () => {
    expect(help("bench", "--help")).toMatch(/^Benchmarks: agent, backends, busy, dns, .*, xdp$/m);
  });
});

test.each([
  [["bench"], "name a benchmark"],
  [["bench", "measure"], 'there is no benchmark "measure"'],
  [["bench", "../sim/main"], 'there is no benchmark "../sim/main"'],
  [["toString"], 'there is no program "toString"'],
])("the launcher refuses %j before it builds anything", (words, message) => {
  const { status, stderr } = launch(...words);
  expect(stderr).toContain(message);
  expect(stderr).not.toContain("[setup");
  expect(status).toBe(2);
});
