/** All BPF programs: the committed objects are compiled from the current sources, and the kernel accepts them. */
import { describe, expect, it } from "vitest";
import { KEPT_MAPS } from "../../agent/kernel/host-programs.js";
import * as layouts from "../../lib/dataplane/kernel-layouts.js";
import { BpfObject } from "../../lib/linux/bpf/bpf.js";
import { libbpf } from "../../lib/linux/bpf/libbpf.js";
import { mapsOfProgram } from "../../lib/linux/bpf/tc-hook.js";
import { close } from "../../lib/linux/system.js";
import { functionsWithRefusedLoops } from "./bpf-loops.js";
import { constantWords, digestOf } from "./bpf-object.js";
import { programStacks } from "./bpf-stack.js";

interface BuildScript {
  programNames(): string[];
  objectOf(name: string): string;
  sourceDigest(name: string): string;
  kernelLayouts(): object;
}
const buildScript = new URL("../../scripts/build-bpf.mjs", import.meta.url).href;
const { kernelLayouts, objectOf, programNames, sourceDigest } = (await import(buildScript)) as BuildScript;

it.each(programNames())("%s.bpf.o is compiled from the current sources", (name) => {
  expect(digestOf(objectOf(name)), "run: npm run build:bpf").toBe(sourceDigest(name));
});

it("the layouts in TypeScript are those of the objects", () => {
  expect({ ...layouts }, "run: npm run build:bpf").toEqual(kernelLayouts());
});

const STACK_BYTES_MAX = 512;
/** Another version of clang arranges the stack differently. */
const SPARE_BYTES = 64;

it.each(programNames())("the programs of %s.bpf.o leave spare stack on the oldest kernel", (name) => {
  const stacks = programStacks(objectOf(name));
  expect(stacks.length).toBeGreaterThan(0);
  expect(stacks.filter(({ bytes }) => bytes > STACK_BYTES_MAX - SPARE_BYTES)).toEqual([]);
});

it.each(programNames())("a jump closes each loop of %s.bpf.o, as Linux 6.1 demands", (name) => {
  expect(functionsWithRefusedLoops(objectOf(name))).toEqual([]);
});

// A constant removes code before the kernel verifies the rest, so that one value may pass and another fail.
const isRoot = process.getuid?.() === 0;
describe.skipIf(!isRoot).each(programNames())("the kernel accepts every program of %s (needs root)", (name) => {
  const constants = constantWords(objectOf(name));
  const all = 2 ** constants.length - 1;
  const alone = constants.map((_, index) => 1 << index);
  // Each constant is set alone, and left out alone.
  it.each([...new Set([0, all, ...alone, ...alone.map((bit) => all ^ bit)])])(
    "with the constants of mask %i",
    (set) => {
      const values = constants.flatMap((words, index) => Array<number>(words).fill((set >>> index) & 1));
      const object = new BpfObject(objectOf(name), values.length === 0 ? undefined : Uint32Array.from(values));
      for (const program of object.programNames) expect(object.program(program)).toBeGreaterThan(0);
      object.close();
    },
  );
});

const infoOf = libbpf("int bpf_obj_get_info_by_fd(int, void*, void*)") as (...words: readonly unknown[]) => number;

it.runIf(isRoot)("an agent of 0.3.0, which reads 32 maps of a program, can take over from those of a host", () => {
  for (const name of ["host", "local", "host-bridge"]) {
    const object = new BpfObject(objectOf(name));
    for (const program of object.programNames) {
      const info = new Uint32Array(16); // struct bpf_prog_info, up to its maps
      infoOf(object.program(program), info, Uint32Array.of(info.byteLength));
      expect([program, info[13]! <= 32, info[1]! > 0]).toEqual([program, true, true]);
    }
    object.close();
  }
});

it.runIf(isRoot).each(["ananta_wire", "ananta_shared"])("the next agent finds all maps that it keeps by %s", (name) => {
  const object = new BpfObject(objectOf("host"));
  const found = mapsOfProgram(object.program(name));
  for (const fd of found.values()) close(fd);
  object.close();
  expect([...KEPT_MAPS].filter((map) => !found.has(map))).toEqual([]);
});
