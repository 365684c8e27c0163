/** Runs a load on its ways in turns, so that a slow moment of this computer affects all of them. */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { CommandError, shell } from "../../lab/site/commands.js";
import { print, progress } from "../measure/benchmark.js";
import { withCosts } from "./costs.js";
import { LOADS, type Load, type LoadName } from "./loads.js";
import type { Samples } from "./samples.js";
import type { Variant } from "./site.js";

/** A sustained load lasts this many times as long as all rounds of one way: by default 120 s. */
const SUSTAINED_LENGTH = 8;
const PROFILES = join(".ananta", "profiles");

export interface Timing {
  readonly rounds: number;
  readonly seconds: number;
}

export const timingOf = ({ isSustained }: Load, { rounds, seconds }: Timing): Timing =>
  isSustained === true ? { rounds: 1, seconds: SUSTAINED_LENGTH * rounds * seconds } : { rounds, seconds };

/** Adds to `samples`. Returns the number of samples that failed, which do not end a long run. */
export async function measureLoad(
  name: LoadName,
  variants: readonly Variant[],
  timing: Timing,
  samples: Samples,
): Promise<number> {
  const load: Load = LOADS[name];
  const { rounds, seconds } = timingOf(load, timing);
  progress(`${load.title}: ${rounds * seconds * variants.length} s`);
  let failed = 0;
  for (let round = 0; round < rounds; round++) {
    // A way leaves work behind, such as flows that end. With two orders, it does not always burden the same one.
    for (const variant of round % 2 === 0 ? variants : [...variants].reverse()) {
      try {
        samples.of(name, variant.name).samples.push(await withCosts(variant, () => load.run(variant, seconds)));
      } catch (caught) {
        progress(`${variant.title}: ${String(caught)}\n${caught instanceof CommandError ? caught.output : ""}`);
        failed++;
      }
    }
  }
  return failed;
}

/** Runs the load once more, while `perf` records all processors. This run is not counted. */
export async function profileLoad(name: LoadName, variant: Variant, seconds: number): Promise<void> {
  mkdirSync(PROFILES, { recursive: true });
  const file = join(PROFILES, `${name}-${variant.name}.data`);
  const record = `perf record --quiet --all-cpus -g --output ${file} -- sleep ${seconds}`;
  await Promise.all([LOADS[name].run(variant, seconds + 1), shell(record, seconds + 60)]); // perf needs time to start
  print(`${variant.title}: perf report --no-children --input ${file}`);
}
