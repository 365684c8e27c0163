/** Rules for the sources that oxlint lacks. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";

const ROOT = join(import.meta.dirname, "../..");

interface Rule {
  readonly title: string;
  readonly forbidden: RegExp;
  readonly bad: readonly string[];
  readonly good: readonly string[];
}

const RULES: readonly Rule[] = [
  {
    title: "members are private by `#`, which also holds at run time; only a constructor has no such form",
    forbidden: /^\s*private (?!constructor\()(?:(?:static|readonly|async|get|set) )*\*?\w+\s*[?!]?\s*[:=(<;]/m,
    bad: ["  private count = 0;", "  private readonly env: Env;", "  private async run<T>() {}", "  private *all() {}"],
    good: ["  private constructor() {}", "  #count = 0;", "   * private addresses (RFC 1918)", "  private: false,"],
  },
  {
    title: "p-queue uses no timers of its own: deadlines belong on the clock of `env`",
    forbidden: /\bnew PQueue\b[^;]*?[{,]\s*(?:timeout|interval|intervalCap|carryoverIntervalCount)\s*[:,}]/,
    bad: ["new PQueue({ concurrency: max(1, n), timeout: 5 });", "new PQueue<A, B>({\n  intervalCap,\n});"],
    good: ["new PQueue({ concurrency: 2 }); f({ timeout: 5 });"],
  },
  {
    title: "`enum` is not declared, either: use a union of string literals",
    forbidden: /^\s*(?:export )?declare (?:const )?enum\b/m,
    bad: ["declare enum A {}", "export declare const enum A {}"],
    good: ["// declare enum values in the .proto file"],
  },
  {
    title: "fields are not packed into a spread literal to save lines: the formatter lays them out",
    forbidden: /\.\.\.\{/,
    bad: ["const both = { ...{ a, b }, c };"],
    good: ["const both = { ...(isSet ? { a } : {}), ...others };"],
  },
];

const sources = ["agent", "cli", "kubernetes", "lib", "manager", "mux", "sandbox", "test"]
  .flatMap((folder) => readdirSync(join(ROOT, folder), { recursive: true }).map((name) => join(folder, String(name))))
  .filter((path) => path.endsWith(".ts") && join(ROOT, path) !== import.meta.filename)
  .map((path) => ({ path, text: readFileSync(join(ROOT, path), "utf8") }));

describe.each(RULES)("$title", ({ forbidden, bad, good }) => {
  test("in the sources", () => {
    expect(sources.length).toBeGreaterThan(1_000);
    expect(sources.filter(({ text }) => forbidden.test(text)).map(({ path }) => path)).toEqual([]);
  });

  test("in examples", () => {
    for (const text of bad) expect(text).toMatch(forbidden);
    for (const text of good) expect(text).not.toMatch(forbidden);
  });
});

test("no two classes of the product have the same name", () => {
  const classes = sources
    .filter(({ path }) => !path.startsWith("test"))
    .flatMap(({ path, text }) =>
      [...text.matchAll(/^\s*(?:export )?(?:abstract )?class (\w+)/gm)].map(([, name]) => ({ name, path })),
    );
  expect(classes.length).toBeGreaterThan(300);
  expect(classes.filter((one) => classes.some((other) => other !== one && other.name === one.name))).toEqual([]);
});
