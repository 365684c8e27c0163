/** The eBPF side of a mistake: the objects that must be compiled again, and whether this computer can judge it. */
import { spawnSync } from "node:child_process";
import { join } from "node:path";
import type { Mutant, Program } from "./mutant.js";

/** Source of each program that can get a mistake, without ".bpf.c". */
const PROGRAMS: Readonly<Record<Program, string>> = {
  mux: "mux/kernel/bpf/mux",
  host: "agent/kernel/bpf/host",
  local: "agent/kernel/bpf/local",
};

export const objectOf = (program: Program): string => `${PROGRAMS[program]}.bpf.o`;

/** Names for `scripts/build-bpf.mjs`: the program, and its form for virtual time. */
export const buildsOf = (program: Program): readonly string[] => [program, `simulated-${program}`];

/** Files that `scripts/build-bpf.mjs` writes for them. */
export const outputsOf = (program: Program): readonly string[] => [
  objectOf(program),
  `test/site/kernel/simulated-${program}.bpf.o`,
  "lib/dataplane/kernel-layouts.ts",
];

export interface Means {
  readonly isRoot: boolean;
  readonly hasClang: boolean;
}

export const meansOfThisComputer = (): Means => ({
  isRoot: process.platform === "linux" && process.getuid?.() === 0,
  hasClang: ["clang", "llvm-strip", "llvm-objcopy"].every((tool) => spawnSync(tool, ["--version"]).status === 0),
});

/** Returns what is missing to judge a mistake, or null. Tests of the kernel skip themselves without root, and pass. */
export function missingFor({ program, killers }: Mutant, { isRoot, hasClang }: Means): string | null {
  const needsRoot = program !== undefined || killers.some((killer) => killer.startsWith("test/linux/"));
  if (needsRoot && !isRoot) return "root on Linux";
  return program !== undefined && !hasClang ? "clang and llvm" : null;
}

/** Message of `lib/linux/bpf/load-refusal.ts`. A test may load a program with other constants than `verify` does. */
export const REFUSAL = /Linux \S+ refuses the (?:maps|program \w+) of .*/;

/** Throws if the kernel refuses a part of the object in `folder`. Every test would then fail, whatever it checks. */
export async function verify(folder: string, program: Program): Promise<void> {
  const { BpfObject } = await import("../../lib/linux/bpf/bpf.js"); // other systems cannot load this module
  const object = new BpfObject(join(folder, objectOf(program)));
  try {
    for (const name of object.programNames) object.program(name);
  } finally {
    object.close();
  }
}
