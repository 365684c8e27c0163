/**
 * Cost of an idle site: three servers that `ananta init` and `ananta join` have set up, with one VIP in front of Redis.
 * keepalived and HAProxy serve the same database beside it. Needs root.
 */
import "../lab/databases/own-site.js";
import { setTimeout as sleep } from "node:timers/promises";
import { runDeferred } from "../lab/checks/check.js";
import { startPeer } from "../lab/databases/peer.js";
import { REDIS } from "../lab/databases/redis.js";
import type { Server } from "../lab/databases/server.js";
import { down, expose, given, untilHealthy } from "../lab/databases/site.js";
import { whyNot } from "../lab/requirements.js";
import { pidOf } from "../lab/site/processes.js";
import { cpuMsOf, familyOf, kernelMibOf, privateMibOf } from "./idle/footprint.js";
import { print, progress, runBenchmark } from "./measure/benchmark.js";
import { numberText, resultKey, resultNumber, spreadOf, spreadText, sumOf } from "./measure/statistics.js";

const OURS = ["manager", "mux", "agent"] as const;
const PEERS = ["keepalived", "haproxy"] as const;
const ROWS = { manager: ["manager"], mux: ["mux"], agent: ["agent"], server: OURS, peer: PEERS } as const;
const PACKAGES = { haproxy: ["haproxy"], keepalived: ["keepalived"], "redis-server": ["redis-server"] };
const COMMAND_RUNS = 9;

interface Cost {
  readonly privateMib: number;
  readonly kernelMib: number;
  readonly cpuMsPerMinute: number;
}

/** Returns a function that tells the cost of a program since now. */
function watch(server: Server, unit: string): () => Cost {
  const pid = pidOf(server.processOf(unit));
  if (pid === null) throw new Error(`${unit} does not run on ${server.name}`);
  const pids = familyOf(pid);
  const [cpuMs, atMs] = [cpuMsOf(pids), performance.now()];
  return () => ({
    cpuMsPerMinute: ((cpuMsOf(pids) - cpuMs) * 60_000) / (performance.now() - atMs),
    privateMib: privateMibOf(pids),
    kernelMib: kernelMibOf(pids),
  });
}

/** Returns the median processor time of a command in ms. */
async function commandCpuMs(server: Server, command: string): Promise<number> {
  const script = `TIMEFORMAT="%U %S"; for _ in $(seq ${COMMAND_RUNS}); do time ${command} >/dev/null; done 2>&1`;
  const lines = (await server.run(`bash -ec '${script}'`)).trim().split("\n");
  return spreadOf(lines.map((line) => 1_000 * sumOf(line.split(" ").map(Number)))).median;
}

async function measure(settleSeconds: number, seconds: number) {
  const servers = await given(3);
  for (const server of servers)
    server.start("redis", `redis-server --bind ${server.address} --save '' --protected-mode no`);
  await expose(`ananta expose cache --port ${REDIS.port} --to s1,s2,s3`);
  startPeer(REDIS, servers);
  progress(`the site settles for ${settleSeconds} s, and is measured for ${seconds} s`);
  await sleep(settleSeconds * 1_000);
  const watches = [...OURS, ...PEERS].map((unit) => [unit, servers.map((server) => watch(server, unit))] as const);
  await sleep(seconds * 1_000);
  const costs = new Map(watches.map(([unit, ofServers]) => [unit, ofServers.map((cost) => cost())]));
  await untilHealthy();
  const [helpMs, statusMs] = [
    await commandCpuMs(servers[0]!, "ananta --help"),
    await commandCpuMs(servers[0]!, "ananta status"),
  ];
  /** Sums of a figure over some programs, for each server. */
  const sums = (units: readonly (typeof watches)[number][0][], figure: (cost: Cost) => number): number[] =>
    servers.map((_, at) => sumOf(units.map((unit) => figure(costs.get(unit)![at]!))));
  return { sums, helpMs, statusMs };
}

await runBenchmark({
  name: "idle",
  question: "How much memory and processor time does an idle server take?",
  options: {
    settle: { meaning: "seconds between the last change and the measurement", default: 60, min: 0, max: 3_600 },
    seconds: { meaning: "duration of the measurement", default: 60, min: 1, max: 3_600 },
  },
  async run({ settle, seconds }) {
    const obstacle = whyNot(PACKAGES, { ethtool: ["ethtool"], iproute2: ["ip"] });
    if (obstacle !== null) throw new Error(obstacle);
    for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => void down().finally(() => process.exit(1)));
    await down();
    const { sums, helpMs, statusMs } = await measure(settle, seconds).finally(() => runDeferred().then(down));
    print("median [smallest..largest] of the three servers");
    print(
      `${"".padEnd(20)}${["private MiB", "kernel MiB", "CPU ms a minute"].map((text) => text.padEnd(22)).join("")}`,
    );
    const ofRows: Record<string, number | null> = {};
    for (const [name, units] of Object.entries(ROWS)) {
      const cells = (["privateMib", "kernelMib", "cpuMsPerMinute"] as const).map((figure) => {
        const spread = spreadOf(sums(units, (cost) => cost[figure]));
        ofRows[resultKey(name, figure, "p50")] = resultNumber(spread.median, 1);
        ofRows[resultKey(name, figure, "max")] = resultNumber(spread.max, 1);
        return spreadText(spread).padEnd(22);
      });
      print(`${units.join(", ").padEnd(20)}${cells.join("")}`);
    }
    print(`CPU time of ananta --help: ${numberText(helpMs)} ms; of ananta status: ${numberText(statusMs)} ms`);
    const mib = (cost: Cost): number => cost.privateMib + cost.kernelMib;
    const cpu = (cost: Cost): number => cost.cpuMsPerMinute;
    const most = (values: readonly number[]): number | null => resultNumber(Math.max(...values));
    return {
      serverMiB: most(sums(OURS, mib)),
      muxMiB: most(sums(["mux"], mib)),
      agentMiB: most(sums(["agent"], mib)),
      serverCpuMsPerMinute: most(sums(OURS, cpu)),
      helpCpuMs: resultNumber(helpMs),
      statusCpuMs: resultNumber(statusMs),
      peerMiB: most(sums(PEERS, mib)),
      peerCpuMsPerMinute: most(sums(PEERS, cpu)),
      ...ofRows,
    };
  },
});
