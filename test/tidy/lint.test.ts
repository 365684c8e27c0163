/** The rules of .oxlintrc.json that guard the architecture report their faults, each in its own folders. */
import { spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";

const ROOT = join(import.meta.dirname, "../..");

/** Folder, source, and the rule that reports it, or null. */
const SAMPLES: readonly (readonly [string, string, string | null])[] = [
  ["lib/runtime", "export default 1;", "no-default-export"],
  ["lib/runtime", 'export { join } from "path";', "prefer-node-protocol"],
  ["lib/runtime", 'export const fs = import("fs/promises");', "prefer-node-protocol"],
  ["lib/runtime", `export {};${"\n//".repeat(500)}`, "max-lines"],
  ["lib/runtime", "export const now = Date.now() + Math.random();", null],
  ["cli/commands", "export const now = Date.now();", null],
  ["sandbox/launcher", "export const now = Date.now();", null],
  ["sandbox", "export const now = Date.now();", "no-restricted-globals"],
  ["manager/stages", "setTimeout(() => 0, 1);", "no-restricted-globals"],
  ["manager/stages", "export const chance = Math.random();", "no-restricted-properties"],
  ["mux/control", "export const now = globalThis.performance;", "no-restricted-properties"],
  ["test/site", "process.nextTick(() => 0);", "no-restricted-properties"],
  ["agent/control", 'export { randomBytes } from "node:crypto";', "no-restricted-imports"],
  ["agent/control", 'export { setTimeout as pause } from "node:timers/promises";', "no-restricted-imports"],
  ["agent/control", 'export { createHash } from "node:crypto"; export async function f() {}', null],
  ["manager/state", "export async function f() {}", "no-async-await"],
  ["manager/state", "export const one = await 1;", "no-top-level-await"],
  ["manager/state", "export const chance = Math.random();", "no-restricted-properties"],
  ["lib/core", "export type Later = Promise<void>;", "no-restricted-types"],
  ["lib/packet", "export const bytes = Buffer.alloc(1);", "no-restricted-globals"],
  ["mux/dataplane", "export const now = performance.now();", "no-restricted-globals"],
  ["agent/dataplane", 'export { join } from "node:path";', "no-restricted-imports"],
  ["manager/raft/core", 'export { ananta } from "../../../proto/gen/wire.js";', "no-restricted-imports"],
];
const cases = SAMPLES.map(([folder, source, rule], at) => ({ file: `${folder}/sample-${at}.ts`, source, rule }));

const copy = mkdtempSync(join(tmpdir(), "ananta-lint-"));
afterAll(() => rmSync(copy, { recursive: true, force: true }));

let findings: readonly { readonly filename: string; readonly code: string }[] = [];
beforeAll(() => {
  const config = readFileSync(join(ROOT, ".oxlintrc.json"), "utf8");
  writeFileSync(join(copy, ".oxlintrc.json"), config.replace('"typeAware": true', '"typeAware": false'));
  for (const { file, source } of cases) {
    mkdirSync(dirname(join(copy, file)), { recursive: true });
    writeFileSync(join(copy, file), source);
  }
  const oxlint = join(ROOT, "node_modules", "oxlint", "bin", "oxlint");
  const { stdout } = spawnSync(process.execPath, [oxlint, "--format", "json"], { cwd: copy, encoding: "utf8" });
  findings = (JSON.parse(stdout) as { diagnostics: typeof findings }).diagnostics;
});

test.each(cases)("$file: $rule", ({ file, rule }) => {
  const rules = findings.filter(({ filename }) => filename === file).map(({ code }) => /\((.*)\)/.exec(code)?.[1]);
  if (rule === null) expect(rules).toEqual([]);
  else expect(rules).toContain(rule);
});
