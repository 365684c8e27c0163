import { existsSync, readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { describe, expect, test } from "vitest";
import { loadRefusal } from "../../lib/linux/bpf/load-refusal.js";
import { LONGEST } from "../slow.js";
import { MUTANTS as mutants, selected } from "./groups.js";
import { planted, type Mutant } from "./mutant.js";
import { missingFor, objectOf, REFUSAL } from "./programs.js";

const at = (path: string): string => fileURLToPath(new URL(`../../${path}`, import.meta.url));

describe("inserted mistakes", () => {
  test.each(mutants)("$name has its text in the sources", (mutant: Mutant) => {
    expect(planted(mutant, readFileSync(at(mutant.file), "utf8"))).toContain(mutant.replace);
  });

  test("are at least forty, each with its own name and a test that should find it", () => {
    expect(new Set(mutants.map(({ name }) => name)).size).toBe(mutants.length);
    expect(mutants.length).toBeGreaterThanOrEqual(40);
    for (const { killers } of mutants) {
      expect(killers.length).toBeGreaterThan(0);
      for (const killer of killers) expect(killer === "sim" || existsSync(at(killer))).toBe(true);
    }
  });

  test("of the packet path are at least thirty, and tests of the gate find them by their behaviour", () => {
    expect(selected("packet-path").length).toBeGreaterThanOrEqual(30);
    // bpf-programs compares digests, so it fails for any change of a source
    const unfit = [...LONGEST, "linux/bpf-programs"].map((name) => `test/${name}.test.ts`);
    const killers = selected("packet-path").flatMap((mutant) => mutant.killers);
    expect(killers.filter((killer) => killer === "sim" || unfit.includes(killer))).toEqual([]);
  });

  test("name a program to compile if they are in C, and only then", () => {
    for (const { name, file, program } of mutants)
      expect([name, program !== undefined && existsSync(at(objectOf(program)))]).toEqual([name, /\.[ch]$/.test(file)]);
  });

  test.each([
    { only: "kernel-raises-small-mss", isRoot: true, hasClang: true, missing: null },
    { only: "kernel-raises-small-mss", isRoot: true, hasClang: false, missing: "clang and llvm" },
    { only: "kernel-raises-small-mss", isRoot: false, hasClang: true, missing: "root on Linux" },
    { only: "kernel-keeps-flow-of-returned-syn", isRoot: false, hasClang: true, missing: "root on Linux" },
    { only: "kernel-keeps-flow-of-returned-syn", isRoot: true, hasClang: false, missing: null },
    { only: "allow-wins-at-equal-priority", isRoot: false, hasClang: false, missing: null },
  ])("$only lacks $missing with root: $isRoot, clang: $hasClang", ({ only, missing, ...means }) => {
    expect(selected(only).map((mutant) => missingFor(mutant, means))).toEqual([missing]);
  });

  test.each(["ananta_wire", null])("a refusal of the kernel is told from a failed test: %s", (program) => {
    expect(loadRefusal({ path: "host.bpf.o", program, code: "EACCES", warnings: "" }).message).toMatch(REFUSAL);
  });

  test("one whose place is gone, or is not the only one, is refused", () => {
    const mutant: Mutant = { name: "x", file: "f", find: "a", replace: "b", breaks: "", killers: ["sim"] };
    expect(planted(mutant, "xay")).toBe("xby");
    expect(() => planted(mutant, "xy")).toThrow("no more");
    expect(() => planted(mutant, "aa")).toThrow("more than once");
  });
});
