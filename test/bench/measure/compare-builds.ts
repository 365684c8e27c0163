/**
 * Compares the packet path of this build with that of another commit, or with a variant of its own. Both run in one
 * thread, in alternating slices, and a figure is a low percentile of the time per packet, so other work on the machine
 * changes it little. V8 compiles the same code to more or less fast code from run to run, so each run has a new thread,
 * and the median counts.
 */
import { basename, join } from "node:path";
import { fileURLToPath } from "node:url";
import { Worker } from "node:worker_threads";
import { print, progress } from "./benchmark.js";
import type { Slices, Variant } from "./build-slices.js";
import { numberText, resultNumber, spreadOf } from "./statistics.js";

/** Traffic to compare: the function `make` creates it for this number of flows. */
export interface ComparedTraffic {
  readonly name: string;
  readonly make: { readonly name: string };
  readonly flows: number;
}

interface Comparison {
  readonly traffic: readonly ComparedTraffic[];
  /** Path below `dist/` of the module that exports the functions. */
  readonly module: string;
  readonly runs: number;
  readonly seconds: number;
}

const OWN_DIST = fileURLToPath(new URL("../../../", import.meta.url));

/**
 * Compares each kind of traffic and prints a table. Returns the largest increase of the time per packet in percent,
 * which is negative if this build is faster with all traffic. `against`: folder of the other build.
 */
export async function compareBuilds(
  traffic: readonly ComparedTraffic[],
  module: string,
  against: string,
  runs: number,
  seconds: number,
): Promise<number | null> {
  const pair = (make: string): readonly Variant[] => [
    { dist: OWN_DIST, make },
    { dist: join(against, "dist"), make },
  ];
  return compare({ traffic, module, runs, seconds }, `this build and of ${basename(against)}`, pair);
}

/**
 * Compares each function of the module with its variant of the same name and `suffix`. Returns the smallest ratio of
 * the packet rates: below 1, the variant is faster.
 */
export async function compareVariants(comparison: Comparison, suffix: string, title: string): Promise<number | null> {
  const pair = (make: string): readonly Variant[] =>
    [make, make + suffix].map((name) => ({ dist: OWN_DIST, make: name }));
  const slowerPercent = await compare(comparison, title, pair);
  return slowerPercent === null ? null : resultNumber(1 / (1 + slowerPercent / 100), 3);
}

async function compare(
  { traffic, module, runs, seconds }: Comparison,
  title: string,
  pairOf: (make: string) => readonly Variant[],
): Promise<number | null> {
  const increases: number[] = [];
  print(`\nns/packet of ${title}; change, median [smallest..largest] of ${runs} runs`);
  for (const { name, make, flows } of traffic) {
    const variants = pairOf(make.name);
    const pairs: (readonly number[])[] = [];
    for (let run = 0; run < runs; run++) {
      // The variant that is loaded first may get better memory.
      const isReversed = run % 2 === 1;
      const times = await measure({
        variants: isReversed ? [...variants].reverse() : variants,
        module,
        flows,
        seconds,
      });
      pairs.push(isReversed ? [...times].reverse() : times);
    }
    const changes = spreadOf(pairs.map(([own, other]) => (own! / other! - 1) * 100));
    const [own, other] = [0, 1].map((variant) => numberText(spreadOf(pairs.map((pair) => pair[variant]!)).median));
    const range = `[${numberText(changes.min, 1)}..${numberText(changes.max, 1)}]`;
    print(
      `${name.padEnd(18)} ${own!.padStart(6)} ${other!.padStart(6)} ${numberText(changes.median, 1).padStart(7)} % ${range}`,
    );
    progress(`${name}: compared`);
    increases.push(changes.median);
  }
  return resultNumber(Math.max(...increases), 1);
}

/** Returns the time per packet in ns of each build, measured in a new thread. */
function measure(workerData: Slices): Promise<readonly number[]> {
  const thread = new Worker(new URL("./build-slices.js", import.meta.url), { workerData });
  return new Promise((resolve, reject) => {
    thread.once("message", resolve);
    thread.once("error", reject);
  });
}
