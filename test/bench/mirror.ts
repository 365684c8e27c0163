/**
 * Measures what a backend notices of a MirrorSession: its throughput, and the processor time of its processes.
 *
 * The copies keep a processor busy. On a shared computer this alone makes other programs need more time for the same
 * work, for example if two processors are threads of one core. So the session takes turns with a program that keeps a
 * processor as busy and copies nothing.
 */
import { Program } from "../lab/site/commands.js";
import { print, progress, runBenchmark } from "./measure/benchmark.js";
import { resultNumber, spreadOf } from "./measure/statistics.js";
import { copies, dropCopies, type Sample, startMirror, stopMirror, takeSample } from "./mirror/slices.js";
import { expectRoomForSite, VARIANTS, withSite } from "./real/site.js";

const KERNEL = VARIANTS.find(({ name }) => name === "kernel")!; // it has this name

/** Program that runs beside the traffic. */
const STATES = ["nothing", "a busy program", "a mirror session"] as const;
type State = (typeof STATES)[number];

interface Series {
  readonly title: string;
  readonly direction: "up" | "down";
  readonly isLimited: boolean;
  readonly samples: Readonly<Record<State, Sample[]>>;
}
const series = (title: string, direction: "up" | "down", isLimited: boolean): Series => {
  return { title, direction, isLimited, samples: { nothing: [], "a busy program": [], "a mirror session": [] } };
};

const median = ({ samples }: Series, state: State, value: (sample: Sample) => number): number =>
  spreadOf(samples[state].map(value)).median;
const gbps = (sample: Sample): number => sample.gbps;
const backendCpu = (sample: Sample): number => sample.backendCpu;
const agentCpu = (sample: Sample): number => sample.agentCpu;

function printTable(all: readonly Series[]): void {
  print(`\n${"medians".padEnd(34)}${"beside".padEnd(18)}  Gbit/s  CPU of the backend   agent`);
  for (const one of all)
    for (const state of STATES)
      print(
        (state === "nothing" ? one.title : "").padEnd(34) +
          state.padEnd(18) +
          median(one, state, gbps).toFixed(2).padStart(8) +
          `${median(one, state, backendCpu).toFixed(1)} %`.padStart(20) +
          `${median(one, state, agentCpu).toFixed(0)} %`.padStart(8),
      );
}

const option = (meaning: string, preset: number, min: number, max: number) => ({ meaning, default: preset, min, max });

await runBenchmark({
  name: "mirror",
  question: "Does a backend notice that all its packets are copied to another one?",
  options: {
    rounds: option("rounds; each measures with and without the session", 4, 1, 1_000),
    seconds: option("length of each of the 12 measurements of a round", 1, 1, 600),
    mbps: option("rate in Mbit/s at which the processors have room for the copies", 1_000, 1, 100_000),
  },
  run: async ({ rounds, seconds, mbps }) => {
    await expectRoomForSite();
    const all = [
      series(`backend sends ${mbps} Mbit/s`, "down", true),
      series(`backend receives ${mbps} Mbit/s`, "up", true),
      series("backend sends all it can", "down", false),
      series("backend receives all it can", "up", false),
    ];
    const atRate = { copied: 0, missed: 0 };
    const measure = async (state: State): Promise<void> => {
      for (const one of all) {
        const before = state === "a mirror session" && one.isLimited ? await copies() : null;
        one.samples[state].push(await takeSample(KERNEL, one.direction, seconds, one.isLimited ? mbps : 0));
        if (before === null) continue;
        const after = await copies();
        atRate.copied += after.copied - before.copied;
        atRate.missed += after.missed - before.missed;
      }
    };
    await withSite("udp", async () => {
      await dropCopies();
      for (let round = 0; round < rounds; round++) {
        // The order changes, so that a slow moment of this computer affects all states.
        for (let turn = 0; turn < STATES.length; turn++) {
          const state = STATES[(round + turn) % STATES.length]!; // in range
          if (state === "a mirror session") await startMirror();
          const busy = state === "a busy program" ? new Program("managers", `node -e "for (;;);"`) : null;
          await measure(state);
          await busy?.stop("SIGKILL");
          if (state === "a mirror session") await stopMirror();
        }
        progress(`round ${round + 1} of ${rounds} is over`);
      }
    });
    printTable(all);
    const missed = (atRate.missed * 100) / (atRate.copied + atRate.missed);
    print(`at ${mbps} Mbit/s, ${atRate.copied} packets were copied, and ${missed.toFixed(2)} % left out`);
    const ratio = (one: Series): number => median(one, "a mirror session", gbps) / median(one, "nothing", gbps);
    const extraCpu = (one: Series): number =>
      median(one, "a mirror session", backendCpu) - median(one, "a busy program", backendCpu);
    const limited = all.filter(({ isLimited }) => isLimited);
    const full = all.filter(({ isLimited }) => !isLimited);
    return {
      throughputRatio: resultNumber(Math.min(...limited.map(ratio)), 3),
      machineCpuPercent: resultNumber(Math.max(...limited.map(extraCpu)), 1),
      agentCpuPercent: resultNumber(Math.max(...limited.map((one) => median(one, "a mirror session", agentCpu)))),
      missedPercent: resultNumber(missed, 2),
      fullThroughputRatio: resultNumber(Math.min(...full.map(ratio)), 2),
    };
  },
});
