/**
 * Measures real packets through network namespaces of this machine (test/lab/). Each load (`real/loads.ts`) takes
 * several ways (`real/site.ts`, `real/agentless-site.ts`) in turns: through Ananta, without a load balancer, through
 * nftables and through HAProxy. `real/rows.ts` compares them.
 */
import { print, runBenchmark } from "./measure/benchmark.js";
import { resultKey, resultNumber, spreadOf } from "./measure/statistics.js";
import { AGENTLESS_VARIANTS, makeAgentlessSite } from "./real/agentless-site.js";
import { compareDispatch } from "./real/dispatch.js";
import { LOADS, type Load, type LoadName } from "./real/loads.js";
import { compareRecords } from "./real/records.js";
import { measureLoad, profileLoad } from "./real/rounds.js";
import { FIGURES, ROWS, type Row } from "./real/rows.js";
import { Samples } from "./real/samples.js";
import { addServices } from "./real/services.js";
import { expectRoomForSite, inSite, variantOf, VARIANTS, withSite, type Variant } from "./real/site.js";
import { printGoals, printLoad } from "./real/tables.js";
import { measureUpgrades } from "./real/upgrade.js";
import { measurePrograms } from "./xdp/programs.js";

const option = (meaning: string, preset: number, min: number, max: number) => ({ meaning, default: preset, min, max });

const OPTIONS = {
  rounds: option("rounds of each load; each measures all its ways", 5, 1, 1_000),
  seconds: option("length of one measurement; the sustained one lasts 8 x rounds x seconds", 3, 1, 600),
  requests: option("0: without requests, queries and floods", 1, 0, 1),
  bytes: option("0: without throughput", 1, 0, 1),
  pipeline: option("0: without the way that leads all packets through the pipelines", 1, 0, 1),
  udp: option("0: IP-in-IP instead of the tunnel in UDP", 1, 0, 1),
  upgrade: option("0: without upgrades", 1, 0, 1),
  records: option("1: compare with hosts that keep no records of flows, too", 0, 0, 1),
  perf: option("1: record a profile of each load through Ananta, too", 0, 0, 1),
};
type Options = Readonly<Record<keyof typeof OPTIONS, number>>;

/** A load with the ways that it takes in this run. */
interface Step {
  readonly name: LoadName;
  readonly load: Load;
  readonly variants: readonly Variant[];
}

/** Rows that need the same load share its samples. */
function stepsOf(rows: readonly Row[], ofSite: readonly Variant[], options: Options): readonly Step[] {
  return (Object.entries(LOADS) as [LoadName, Load][]).flatMap(([name, load]) => {
    const needed = new Set(rows.flatMap(({ variants }) => variants[name] ?? []));
    if (options.pipeline === 0) needed.delete("pipeline");
    const isWanted = (load.unit === "GB" ? options.bytes : options.requests) === 1;
    const variants = ofSite.filter((variant) => needed.has(variant.name));
    return isWanted && variants.length > 0 ? [{ name, load, variants }] : [];
  });
}

/** Returns the number of samples that failed. */
async function runSteps(steps: readonly Step[], options: Options, samples: Samples): Promise<number> {
  let failed = 0;
  for (const { name, variants } of steps) {
    failed += await measureLoad(name, variants, options, samples);
    printLoad(name, variants, options, samples);
    if (options.perf === 1)
      for (const variant of variants.filter(({ agent }) => agent !== null))
        await profileLoad(name, variant, options.seconds);
  }
  return failed;
}

/** The figures of each load on each of its ways, such as `freshKernelPerSecond`. */
const figuresOf = ({ name, variants }: Step, samples: Samples): readonly (readonly [string, number | null])[] =>
  variants.flatMap((variant) =>
    Object.entries(samples.of(name, variant.name).figures)
      .filter(([, value]) => Number.isFinite(value))
      .map(([key, value]) => [resultKey(name, variant.name, key), resultNumber(value, 2)] as const),
  );

function measureXdp(): { readonly xdp: number; readonly minimal: number } {
  const programs = measurePrograms(50);
  const [xdp, minimal] = [spreadOf(programs.mux).median, spreadOf(programs.minimal).median];
  print(`the MUX's XDP program: ${xdp} ns per packet; a minimal encapsulation: ${minimal} ns`);
  return { xdp, minimal };
}

await runBenchmark({
  name: "real",
  question: "What do real connections get through Ananta, compared with no load balancer, nftables and HAProxy?",
  options: OPTIONS,
  parts: [...ROWS.map(({ name }) => name), "dispatch", "upgrade", "xdp"],
  run: async (options, _, parts) => {
    const { rounds, seconds, records } = options;
    const tunnel = options.udp === 1 ? "udp" : "ip-in-ip";
    const rows = ROWS.filter(({ name }) => parts.includes(name));
    const [steps, agentlessSteps] = [stepsOf(rows, VARIANTS, options), stepsOf(rows, AGENTLESS_VARIANTS, options)];
    const variants = [...new Set(steps.flatMap((step) => step.variants))];
    await expectRoomForSite({
      "gcc libc6-dev": ["cc"],
      ...(variants.includes(variantOf("haproxy")) || agentlessSteps.length > 0 ? { haproxy: ["haproxy"] } : {}),
      ...(options.perf === 1 ? { "linux-perf": ["perf"] } : {}),
    });
    const programs = parts.includes("xdp") ? measureXdp() : null;
    const samples = new Samples();
    const needsSite = steps.length > 0 || parts.includes("dispatch") || parts.includes("upgrade") || records === 1;
    let failed = 0;
    const run = async (some: readonly Step[]): Promise<void> => {
      failed += await runSteps(some, options, samples);
    };
    const ofSite = !needsSite
      ? null
      : await withSite(tunnel, async () => {
          await addServices(variants);
          await run(steps.filter(({ load }) => load.fillsTables !== true));
          const dispatch = options.requests === 1 && parts.includes("dispatch") ? await compareDispatch(options) : null;
          const gaps = options.upgrade === 1 && parts.includes("upgrade") ? await measureUpgrades(tunnel) : null;
          await run(steps.filter(({ load }) => load.fillsTables === true));
          // Last, because it changes the ways.
          const recordsRatio = records === 0 ? null : await compareRecords(rounds, seconds);
          return { dispatch, gaps, recordsRatio };
        });
    if (agentlessSteps.length > 0) await inSite(makeAgentlessSite, () => run(agentlessSteps));
    printGoals(rows, options, samples);
    if (failed > 0) throw new Error(`${failed} measurements have failed; the tables lack them`);
    const { dispatch = null, gaps = null } = ofSite ?? {};
    return {
      ...Object.fromEntries(
        FIGURES.map(({ key, value, digits }) => [key, resultNumber(value(samples, seconds), digits)]),
      ),
      ...Object.fromEntries([...steps, ...agentlessSteps].flatMap((step) => figuresOf(step, samples))),
      dispatchRatio: resultNumber(dispatch?.ratio ?? null, 3),
      dispatchPerSecond: resultNumber(dispatch?.least ?? null),
      dispatchHashPerSecond: resultNumber(dispatch?.hashed ?? null),
      upgradeGapMs: resultNumber(gaps === null ? null : Math.max(gaps.agentMs, gaps.muxMs), 1),
      agentUpgradeGapMs: resultNumber(gaps?.agentMs ?? null, 1),
      muxUpgradeGapMs: resultNumber(gaps?.muxMs ?? null, 1),
      noUpgradeGapMs: resultNumber(gaps?.idleMs ?? null, 1),
      xdpNsPerPacket: resultNumber(programs?.xdp ?? null),
      minimalXdpNsPerPacket: resultNumber(programs?.minimal ?? null),
      ...(records === 0 ? {} : { recordsRatio: ofSite?.recordsRatio ?? null }),
    };
  },
});
