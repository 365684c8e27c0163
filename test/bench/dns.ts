/**
 * Queries/s of a Manager's DNS server, beside knot with the same zone in the same run. Each server has the first core
 * for itself while it is measured, and the load generator has the second one. test/bench/README.md describes the
 * method.
 */
import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { cpus } from "node:os";
import { join } from "node:path";
import { AnantaError } from "../../lib/core/errors.js";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import { load } from "./dns/load.js";
import { startKnot, startManager, ZONE } from "./dns/servers.js";
import { print, progress, runBenchmark } from "./measure/benchmark.js";
import { temporaryFolder } from "./measure/cleanup.js";
import { freePortBlock } from "./measure/ports.js";
import { resultNumber, spreadOf, spreadText } from "./measure/statistics.js";

const NAMES = 1_000;
const SERVER_CORE = 0;
const LOAD_CORE = 1;

const nameOf = (at: number): string => `shop-${at}`;
/** Service in two regions: the answer depends on the health of the first one. */
const endpoint = (at: number): ApiObject => ({
  metadata: { tenant: "default", name: nameOf(at) },
  globalEndpoint: {
    dnsName: `${nameOf(at)}.${ZONE}`,
    endpoints: ["203.0", "198.51"].map((prefix, region) => ({
      name: `region-${region + 1}`,
      address: `${prefix}.${100 + Math.floor(at / 250)}.${1 + (at % 250)}`,
      priority: region + 1,
    })),
  },
});

await runBenchmark({
  name: "dns",
  question: "How many DNS queries does a Manager answer per second on one core, and how fast, compared with knot?",
  options: {
    rounds: { meaning: "measurements of each server", default: 5, min: 1, max: 100 },
    seconds: { meaning: "duration of one measurement", default: 5, min: 1, max: 600 },
  },
  run: async ({ rounds, seconds }) => {
    const missing = ["knotd", "dnsperf", "taskset"].filter((program) => spawnSync("which", [program]).status !== 0);
    if (missing.length > 0)
      throw new AnantaError(
        "FAILED_PRECONDITION",
        `${missing.join(", ")} missing: apt-get install knot dnsperf util-linux`,
      );
    if (cpus().length < 2) throw new AnantaError("FAILED_PRECONDITION", "the benchmark needs two processors");
    const { path: folder } = temporaryFolder("dns");
    const portBase = await freePortBlock(4, 20_000);
    const endpoints = Array.from({ length: NAMES }, (_, at) => endpoint(at));
    const zone = await startManager({ folder, core: SERVER_CORE, portBase }, endpoints);
    await startKnot({ folder, core: SERVER_CORE, portBase: portBase + 3 }, zone);
    const queryFile = join(folder, "queries");
    writeFileSync(queryFile, endpoints.map((_, at) => `${nameOf(at)}.${ZONE} A\n`).join(""));
    const outputFile = join(folder, "dnsperf.log");
    const at = (port: number) => ({ port, queryFile, outputFile, seconds, core: LOAD_CORE });
    const ours: number[] = [];
    const peers: number[] = [];
    const p99s: number[] = [];
    const peerP99s: number[] = [];
    await load({ ...at(portBase), queriesPerSecond: null }); // V8 compiles the code
    for (let round = 1; round <= rounds; round++) {
      const full = await load({ ...at(portBase), queriesPerSecond: null });
      const halfLoad = { queriesPerSecond: full.queriesPerSecond / 2 };
      const half = await load({ ...at(portBase), ...halfLoad });
      const peer = await load({ ...at(portBase + 3), queriesPerSecond: null });
      const peerHalf = await load({ ...at(portBase + 3), ...halfLoad });
      ours.push(full.queriesPerSecond);
      peers.push(peer.queriesPerSecond);
      p99s.push(half.p99Ms ?? Number.NaN);
      peerP99s.push(peerHalf.p99Ms ?? Number.NaN);
      progress(
        `round ${round}: ${Math.round(full.queriesPerSecond)} queries/s, knot ${Math.round(peer.queriesPerSecond)}`,
      );
    }
    print(`Median of ${rounds} measurements of ${seconds} s [smallest..largest]; ${NAMES} names, one core per server.`);
    print();
    print(`Manager, queries/s         ${spreadText(spreadOf(ours))}`);
    print(`Manager, p99 at half load  ${spreadText(spreadOf(p99s), 2)} ms`);
    print(`knot, queries/s            ${spreadText(spreadOf(peers))}`);
    print(`knot, p99 at the same load ${spreadText(spreadOf(peerP99s), 2)} ms`);
    print(`ratio                      ${(spreadOf(ours).median / spreadOf(peers).median).toFixed(2)}`);
    return {
      queriesPerSecond: resultNumber(spreadOf(ours).median),
      peerQueriesPerSecond: resultNumber(spreadOf(peers).median),
      p99Ms: resultNumber(spreadOf(p99s).median, 2),
      peerP99Ms: resultNumber(spreadOf(peerP99s).median, 2),
    };
  },
});
