/**
 * `npm run mutants`: inserts mistakes into a copy of the sources, one at a time. Each must be found by the simulator
 * within some seeds, or by a test. A mistake that is not found is a gap in the tests, and fails the run. So does
 * one that the compiler or the kernel refuses. Mistakes in C need root and clang, and are reported as not run without.
 */
import { availableParallelism } from "node:os";
import { commandLine } from "../kit/command-line.js";
import { Copy, type RunResult } from "./copy.js";
import { GROUPS, selected } from "./groups.js";
import type { Mutant } from "./mutant.js";
import { meansOfThisComputer, missingFor } from "./programs.js";

interface Outcome {
  /** The count of the result to which it adds. */
  readonly kind: "killed" | "survived" | "errors" | "notRun";
  readonly text: string;
}

const SEEDS_DEFAULT = 40;

const USAGE = `npm run mutants -- OPTIONS
  (none)          all of them, two at a time
  --jobs 1        so many at a time
  --only NAME     those whose name contains NAME, or a group: ${[...GROUPS.keys()].join(", ")}
  --list          what there is, and what each breaks
  --seeds 60      worlds that the simulator may take for one
  --sim-only      asks the simulator alone, to see what it finds by itself`;

const values = commandLine(USAGE, {
  only: { type: "string" },
  list: { type: "boolean", default: false },
  seeds: { type: "string" },
  jobs: { type: "string" },
  "sim-only": { type: "boolean", default: false },
});

const wanted = selected(values.only ?? "");
const seeds = count("seeds", values.seeds ?? String(SEEDS_DEFAULT), 1, 100_000);
const jobs = count("jobs", values.jobs ?? String(Math.min(2, availableParallelism())), 1, 64);

if (wanted.length === 0) {
  process.stderr.write(`mutants: none has "${values.only ?? ""}" in its name; see --list\n`);
  process.exitCode = 2;
} else if (values.list) {
  for (const { name, file, breaks } of wanted) process.stdout.write(`${name.padEnd(48)} ${file}\n    ${breaks}\n`);
} else process.exitCode = await plantAll();

async function plantAll(): Promise<number> {
  const means = meansOfThisComputer();
  const outcomes = new Map<Mutant, Outcome>();
  for (const mutant of wanted) {
    const missing = missingFor(mutant, means);
    if (missing !== null) outcomes.set(mutant, { kind: "notRun", text: `NOT RUN: needs ${missing}` });
  }
  const runnable = wanted.filter((mutant) => !outcomes.has(mutant));
  if (runnable.length > 0) await judgeAll(runnable, outcomes);
  const counts = { killed: 0, survived: 0, errors: 0, notRun: 0 };
  for (const mutant of wanted) {
    const outcome = outcomes.get(mutant)!; // each was judged, or cannot be run
    counts[outcome.kind]++;
    process.stdout.write(`${told(mutant, outcome)}\n`);
  }
  process.stdout.write(`RESULT ${JSON.stringify({ planted: runnable.length, ...counts })}\n`);
  return runnable.length > 0 && counts.killed === runnable.length ? 0 : 1;
}

async function judgeAll(mutants: readonly Mutant[], outcomes: Map<Mutant, Outcome>): Promise<void> {
  const queue = mutants.map((mutant) => ({
    mutant,
    killers: values["sim-only"] ? (["sim"] as const) : mutant.killers,
  }));
  const beganMs = performance.now();
  const copies = await Promise.all(Array.from({ length: Math.min(jobs, mutants.length) }, () => Copy.make()));
  const stop = (): never => {
    for (const copy of copies) copy.remove();
    process.exit(130);
  };
  process.on("SIGINT", stop);
  process.on("SIGTERM", stop);
  try {
    process.stderr.write(`[mutants] ${mutants.length} to plant; first everybody is asked without any\n`);
    await soundWithout(copies[0]!, [...new Set(queue.flatMap(({ killers }) => killers))]); // there is a mutant
    await Promise.all(
      copies.map(async (copy) => {
        for (let next = queue.shift(); next !== undefined; next = queue.shift()) {
          const { mutant, killers } = next;
          const outcome = await copy.judge({ ...mutant, killers }, seeds).then(outcomeOf, outcomeOfError);
          outcomes.set(mutant, outcome);
          const seconds = ((performance.now() - beganMs) / 1_000).toFixed(0);
          const progress = `${outcomes.size} of ${wanted.length}, ${seconds} s`;
          process.stderr.write(`[mutants] ${progress}: ${told(mutant, outcome)}\n`);
        }
      }),
    );
  } finally {
    for (const copy of copies) copy.remove();
  }
}

/** Checks that everything passes without a mistake. Otherwise every mutant would seem to be found. */
async function soundWithout(copy: Copy, killers: Mutant["killers"]): Promise<void> {
  const result = await copy.ask(killers, Math.min(seeds, 4));
  if (result.killed) throw new Error(`without any mistake planted, ${result.by} complains: ${result.saying}`);
}

function outcomeOf(result: RunResult): Outcome {
  if (!result.killed) return { kind: "survived", text: "SURVIVES" };
  const { by, seeds: needed, saying } = result;
  return { kind: "killed", text: `${by}${needed > 0 ? `, ${needed} seeds` : ""}: ${saying}` };
}

function outcomeOfError(error: unknown): Outcome {
  return { kind: "errors", text: `ERROR: ${error instanceof Error ? error.message : String(error)}` };
}

function told({ name }: Mutant, { text }: Outcome): string {
  return `${name.padEnd(48)} ${text}`;
}

function count(name: string, text: string, least: number, most: number): number {
  const value = Number(text);
  if (Number.isInteger(value) && value >= least && value <= most) return value;
  process.stderr.write(`mutants: --${name} is a whole number from ${least} to ${most}, not "${text}"\n`);
  process.exit(2);
}
