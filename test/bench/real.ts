/**
 * Measures real packets through network namespaces of this machine (test/lab/) in four ways: without a load balancer,
 * through Ananta with known flows in the kernel, through Ananta's pipelines alone, and through nftables' DNAT. The ways
 * take turns within one run.
 */
import { print, progress, runBenchmark } from "./measure/benchmark.js";
import { resultNumber, spreadOf } from "./measure/statistics.js";
import { measureBytes, measureRequests, type Bytes, type Requests } from "./real/measure.js";
import { compareRecords } from "./real/records.js";
import { expectRoomForSite, WAYS, withSite, type WayName } from "./real/site.js";
import { measureUpgrades } from "./real/upgrade.js";
import { measurePrograms } from "./xdp/programs.js";

/** Samples of one way. */
class Samples {
  readonly kept: Requests[] = [];
  readonly fresh: Requests[] = [];
  readonly up: Bytes[] = [];
  readonly down: Bytes[] = [];
}
type Measured = ReadonlyMap<WayName, Samples>;

/** Period in seconds to which retransmissions refer. */
const RETRANSMISSIONS_SECONDS = 5;

/** NaN if nothing was measured, which `RESULT` shows as null. */
const median = (values: readonly number[]): number => spreadOf(values).median;

interface Parts {
  readonly rounds: number;
  readonly seconds: number;
  readonly requests: number;
  readonly bytes: number;
  readonly pipeline: number;
}

async function measureWays({ rounds, seconds, requests, bytes, pipeline }: Parts): Promise<Measured> {
  const ways = WAYS.filter(({ name }) => name !== "pipeline" || pipeline === 1);
  const measured = new Map<WayName, Samples>(WAYS.map(({ name }) => [name, new Samples()]));
  for (let round = 1; round <= rounds; round++) {
    // For each tool the ways take turns, so that a slow moment of this computer affects all of them.
    if (requests === 1) {
      for (const way of ways) measured.get(way.name)!.kept.push(await measureRequests(way, seconds));
      for (const way of ways) measured.get(way.name)!.fresh.push(await measureRequests(way, seconds, "new"));
    }
    if (bytes === 1) {
      for (const way of ways) measured.get(way.name)!.up.push(await measureBytes(way, "up", seconds));
      for (const way of ways) measured.get(way.name)!.down.push(await measureBytes(way, "down", seconds));
    }
    progress(`round ${round} of ${rounds} is over`);
  }
  return measured;
}

type Column = readonly [title: string, value: (samples: Samples) => number, digits: number];

const both = ({ up, down: back }: Samples, cost: (bytes: Bytes) => number): number =>
  median([...up, ...back].map(cost));
const COLUMNS: readonly Column[] = [
  ["requests/s", ({ kept }) => median(kept.map(({ perSecond }) => perSecond)), 0],
  ["p50 ms", ({ kept }) => median(kept.map(({ p50Ms }) => p50Ms)), 2],
  ["p99 ms", ({ kept }) => median(kept.map(({ p99Ms }) => p99Ms)), 2],
  ["new connections/s", ({ fresh }) => median(fresh.map(({ perSecond }) => perSecond)), 0],
  ["p99 ms", ({ fresh }) => median(fresh.map(({ p99Ms }) => p99Ms)), 2],
  ["Gbit/s up", ({ up }) => median(up.map(({ gbps }) => gbps)), 2],
  ["down", (samples) => median(samples.down.map(({ gbps }) => gbps)), 2],
  ["resent up", ({ up }) => median(up.map(({ retransmissions }) => retransmissions)), 0],
  ["down", (samples) => median(samples.down.map(({ retransmissions }) => retransmissions)), 0],
  ["CPU s/GB: MUX", (samples) => both(samples, ({ muxCpu }) => muxCpu), 2],
  ["agent", (samples) => both(samples, ({ agentCpu }) => agentCpu), 2],
  ["all", (samples) => both(samples, ({ allCpu }) => allCpu), 2],
];

function printTable(measured: Measured, rounds: number, seconds: number): void {
  print(`\nmedians of ${rounds} rounds of ${seconds} s; processor time of the processes, and of the whole computer`);
  const widthOf = (title: string): number => Math.max(title.length, 6) + 2;
  print(" ".repeat(34) + COLUMNS.map(([title]) => title.padStart(widthOf(title))).join(""));
  const cell = (value: number, digits: number): string => (Number.isNaN(value) ? "-" : value.toFixed(digits));
  for (const { name, title } of WAYS) {
    const samples = measured.get(name)!; // every way has samples, maybe none
    const cells = COLUMNS.map(([head, value, digits]) => cell(value(samples), digits).padStart(widthOf(head)));
    print(title.padEnd(34) + cells.join(""));
  }
}

const option = (meaning: string, preset: number, min: number, max: number) => ({ meaning, default: preset, min, max });

await runBenchmark({
  name: "real",
  question: "What do real connections get through Ananta, compared with no load balancer and with nftables?",
  options: {
    rounds: option("rounds; each measures all ways", 4, 1, 1_000),
    seconds: option("length of each of the 16 measurements of a round", 1, 1, 600),
    requests: option("0: without requests", 1, 0, 1),
    bytes: option("0: without throughput", 1, 0, 1),
    pipeline: option("0: without the way that leads all packets through the pipelines", 1, 0, 1),
    udp: option("0: IP-in-IP instead of the tunnel in UDP", 1, 0, 1),
    upgrade: option("0: without upgrades", 1, 0, 1),
    records: option("1: compare with hosts that keep no records of flows, too", 0, 0, 1),
  },
  run: async (options) => {
    const { rounds, seconds, upgrade, records } = options;
    const tunnel = options.udp === 1 ? "udp" : "ip-in-ip";
    await expectRoomForSite();
    const programs = measurePrograms(50);
    const [xdp, minimal] = [median(programs.mux), median(programs.minimal)];
    print(`the MUX's XDP program: ${xdp} ns per packet; a minimal encapsulation: ${minimal} ns`);
    const { measured, recordsRatio, upgradeGapMs } = await withSite(tunnel, async () => ({
      measured: await measureWays(options),
      upgradeGapMs: upgrade === 1 ? await measureUpgrades(tunnel) : Number.NaN,
      recordsRatio: records === 1 ? await compareRecords(rounds, seconds) : null, // last: it changes the ways
    }));
    printTable(measured, rounds, seconds);
    // as above, all ways have samples
    const of = <Result>(way: WayName, value: (samples: Samples) => Result): Result => value(measured.get(way)!);
    const perSecond = (requests: readonly Requests[]): number => median(requests.map((each) => each.perSecond));
    const requests = (way: WayName): number | null => resultNumber(of(way, ({ kept }) => perSecond(kept)));
    const slowerGbps = (way: WayName): number | null =>
      resultNumber(
        of(way, (samples) =>
          Math.min(...[samples.up, samples.down].map((bytes) => median(bytes.map(({ gbps }) => gbps)))),
        ),
        2,
      );
    const retransmissions = (way: WayName): number | null =>
      resultNumber(
        (of(way, ({ up }) => median(up.map((bytes) => bytes.retransmissions))) * RETRANSMISSIONS_SECONDS) / seconds,
      );
    return {
      directRequestsPerSecond: requests("direct"),
      kernelRequestsPerSecond: requests("kernel"),
      pipelineRequestsPerSecond: requests("pipeline"),
      newConnectionsRatio: resultNumber(
        of("kernel", ({ fresh }) => perSecond(fresh)) / of("direct", ({ fresh }) => perSecond(fresh)),
        2,
      ),
      directGbps: slowerGbps("direct"),
      kernelGbps: slowerGbps("kernel"),
      nftablesGbps: slowerGbps("nftables"),
      retransmissions: retransmissions("kernel"),
      directRetransmissions: retransmissions("direct"),
      upgradeGapMs: resultNumber(upgradeGapMs, 1),
      xdpNsPerPacket: resultNumber(xdp),
      minimalXdpNsPerPacket: resultNumber(minimal),
      ...(records === 0 ? {} : { recordsRatio }),
    };
  },
});
