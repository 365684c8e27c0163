/** Checks the models exhaustively, and that the checker finds each fault that their first comment lists. */
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { LONGEST } from "../slow.js";
import { type LedgerEvent, replayLedger } from "./ledger-trace.js";
import { hasSpin, MODELS, needsSpin, search } from "./spin.js";

const ROOT = join(MODELS, "../..");
const LIMIT_MS = 120_000;
const PAGE = readFileSync(join(ROOT, "docs/internals/consensus.md"), "utf8");

test("the gate has time for the models", () => expect(LONGEST).not.toContain("models/models"));

describe.skipIf(!hasSpin()).each(["ledger", "fenced-lease", "restore", "voters"])(`%s (${needsSpin})`, (model) => {
  const text = readFileSync(join(MODELS, `${model}.pml`), "utf8");
  const faults = /Faults: (.*)/.exec(text)![1]!.split(", ");

  test("holds in all states, whose number the page on consensus gives", { timeout: LIMIT_MS }, async () => {
    const { states, violated } = await search(model);
    expect(violated).toBeNull();
    expect(PAGE).toMatch(new RegExp(`\`${model}\`.*\\| ${states.toLocaleString("en")} \\|`));
  });

  test.concurrent.each(faults)("fails with %s", { timeout: LIMIT_MS }, async (fault) => {
    expect((await search(model, fault)).violated).not.toBeNull();
  });

  test("names files that exist, and lists all its faults", () => {
    const files = text.match(/\b(agent|manager|mux|test)\/[\w/-]+\.ts/g) ?? [];
    expect(files.length).toBeGreaterThan(1);
    expect(text).toMatch(/Runs: test\//);
    expect(files.filter((file) => !existsSync(join(ROOT, file)))).toEqual([]);
    const planted = [...text.matchAll(/^#(?:ifn?def |(?:el)?if !?defined\()(\w+)/gm)].map(([, name]) => name);
    expect(new Set(planted)).toEqual(new Set(faults));
  });
});

describe.skipIf(!hasSpin())(`a trace of the ledger (${needsSpin})`, () => {
  const grant = (dip: string, seconds: number, range = "r"): LedgerEvent => ({ range, dip, atMs: seconds * 1_000 });
  const release = (dip: string, seconds: number): LedgerEvent => ({ ...grant(dip, seconds), quarantineMs: 120_000 });

  test("passes with grants after the quarantine, and to the former owner within it", async () => {
    const events = [
      grant("a", 0),
      grant("b", 0, "s"),
      release("a", 3),
      grant("a", 4),
      release("a", 8),
      grant("b", 128),
    ];
    expect(await replayLedger(events)).toBeNull();
  });

  test("passes with any number of seconds and of DIPs", async () => {
    const events = Array.from({ length: 130 }, (_, at) => [
      grant(`dip-${at}`, 1_000 * at),
      release(`dip-${at}`, 1_001 * at),
    ]);
    expect(await replayLedger(events.flat())).toBeNull();
  });

  test.each([
    ["grant to b of r at 1000 ms", [grant("a", 0), grant("b", 1)]],
    ["grant to b of r at 120000 ms", [grant("a", 0), release("a", 1), grant("b", 120)]],
    ["grant to b of r at 57000 ms", [grant("a", 0), release("a", 1), grant("b", 57)]],
    ["release by b of r at 1000 ms", [grant("a", 0), release("b", 1)]],
  ])("fails at the %s", async (what, events) => {
    expect(await replayLedger([grant("c", 0, "s"), ...events])).toBe(`the model forbids the ${what}`);
  });
});
