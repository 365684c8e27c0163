/**
 * Frame of every benchmark: it reads the options, describes the machine, shows progress on stderr, and prints `RESULT
 * {json}` as the last line of stdout.
 */
import "../../../lib/runtime/node/compile-early.js";
import { mapStacksOnDemand, stackOf } from "../../../lib/runtime/stacks.js";
import { buildOf } from "./build-of.js";
import { machineText, stolenSeconds } from "./machine.js";
import { takeParts } from "./parts.js";
import { tmpdir } from "node:os";

export interface Option {
  readonly meaning: string;
  readonly default: number;
  readonly min: number;
  readonly max: number;
}

export interface Benchmark<Name extends string> {
  /** Name as in `npm run bench -- raft`: "raft". */
  readonly name: string;
  /** Question that the benchmark answers, in one sentence. */
  readonly question: string;
  /** Numeric options, `--name N`. */
  readonly options: Readonly<Record<Name, Option>>;
  /** True if the benchmark can compare this build with that of another commit, `--against COMMIT`. */
  readonly comparesBuilds?: boolean;
  /** Names of the parts that `--only WORDS` can select. */
  readonly parts?: readonly string[];
  /**
   * Runs the benchmark and returns the RESULT. An error means exit code 1 and no RESULT. `against`: folder of the
   * build to compare with, or null. `parts`: the selected ones.
   */
  run(
    options: Readonly<Record<Name, number>>,
    against: string | null,
    parts: readonly string[],
  ): Promise<Readonly<Record<string, number | null>>>;
}

/** Prints a line for people to stdout. */
export const print = (line = ""): void => void process.stdout.write(`${line}\n`);

/** Prints progress to stderr. */
export const progress = (line: string): void =>
  void process.stderr.write(`[${(performance.now() / 1_000).toFixed(1).padStart(6)}s] ${line}\n`);

/** Runs a benchmark and ends the process. */
export async function runBenchmark<Name extends string>(benchmark: Benchmark<Name>): Promise<never> {
  mapStacksOnDemand();
  const args = process.argv.slice(2);
  const against = benchmark.comparesBuilds === true ? takeAgainst(args) : null;
  const parts = benchmark.parts === undefined ? [] : takeParts(args, benchmark.parts);
  const options = against === "" ? "--against needs a commit" : parse(benchmark, args);
  if (typeof options === "string") refuse(options);
  if (typeof parts === "string") refuse(parts);
  if (options === null) {
    print(usage(benchmark));
    process.exit(0);
  }
  const folder = against === null ? null : buildOf(against);
  print(benchmark.question);
  print(machineText(tmpdir()));
  try {
    const stolenBefore = stolenSeconds();
    const result = await benchmark.run(options, folder, parts);
    const stolen = stolenSeconds() - stolenBefore;
    if (stolen >= 1) print(`\nMeanwhile the hypervisor has withheld ${stolen.toFixed(0)} s of processor time.`);
    print(`RESULT ${JSON.stringify(result)}`);
  } catch (caught) {
    process.stderr.write(`ananta: ${caught instanceof Error ? (stackOf(caught) ?? caught.message) : String(caught)}\n`);
    process.exit(1);
  }
  process.exit(0);
}

function refuse(problem: string): never {
  process.stderr.write(`ananta: ${problem}\n`);
  process.exit(2);
}

/** Removes `--against COMMIT` from the arguments and returns the commit, or null. */
function takeAgainst(args: string[]): string | null {
  const at = args.indexOf("--against");
  return at < 0 ? null : (args.splice(at, 2)[1] ?? "");
}

function usage<Name extends string>({ name, question, options, comparesBuilds, parts }: Benchmark<Name>): string {
  const rows = (Object.entries(options) as [Name, Option][]).map(
    ([option, { meaning, default: preset }]) => `  --${option} N`.padEnd(24) + `${meaning} (default ${preset})`,
  );
  if (comparesBuilds === true)
    rows.push("  --against COMMIT".padEnd(24) + "compare this build with that of another commit, too");
  if (parts !== undefined)
    rows.push(
      "  --only WORDS".padEnd(24) + "only the parts with these words in their names:",
      `    ${parts.join(" ")}`,
    );
  return [`Usage: npm run bench -- ${name} [options]`, "", question, "", ...rows].join("\n");
}

/** Returns null for --help, and a string for an invalid argument. */
function parse<Name extends string>(
  { options }: Benchmark<Name>,
  args: readonly string[],
): Record<Name, number> | string | null {
  const known = options as Readonly<Record<string, Option>>;
  const values: Record<string, number> = {};
  for (const [name, option] of Object.entries(known)) values[name] = option.default;
  for (let at = 0; at < args.length; at++) {
    const [flag = "", inline] = (args[at] ?? "").split(/=(.*)/s);
    if (flag === "--help" || flag === "-h") return null;
    const name = flag.replace(/^--/, "");
    const option = flag.startsWith("--") && Object.hasOwn(known, name) ? known[name] : undefined;
    if (option === undefined) return `unknown option ${flag}; --help lists all`;
    const text = inline ?? args[++at] ?? "";
    const value = Number(text);
    if (!/^[0-9]+$/.test(text) || value < option.min || value > option.max)
      return `${flag} needs a whole number in ${option.min}..${option.max}, not "${text}"`;
    values[name] = value;
  }
  return values;
}
