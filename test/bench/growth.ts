/**
 * Cost against size: memory per object and time per operation of a site, and of one ten times as large. State machine,
 * views and MUX tables run in this process. test/bench/README.md describes the method.
 */
import { assert } from "../../lib/core/assert.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { collectGarbage } from "./measure/allocation.js";
import { print, progress, runBenchmark } from "./measure/benchmark.js";
import { numberText, percentile, resultNumber } from "./measure/statistics.js";
import { GrowingSite, type Size } from "./growth/site.js";
import { knownFlows, siteOf } from "./mux/traffic.js";

/** The larger site has this many times as many objects. */
const FACTOR = 10;
/** Number of commands per log entry while the site is created, as in the leader's stages. */
const PER_ENTRY = 16;
const WARM_UP = 50;
const FLOWS_MS = 3_000;

type Costs = Map<string, number>;

function memoryMb(): number {
  for (let pass = 0; pass < 3; pass++) collectGarbage();
  const { heapUsed, external } = process.memoryUsage();
  return (heapUsed + external) / 2 ** 20;
}

/** Median time in us of one call. `prepare` is not measured. */
function timeOf<Prepared>(
  times: number,
  prepare: (at: number) => Prepared,
  work: (prepared: Prepared) => void,
): number {
  const micros: number[] = [];
  for (let at = 0; at < times + WARM_UP; at++) {
    const prepared = prepare(at);
    const fromMs = performance.now();
    work(prepared);
    if (at >= WARM_UP) micros.push((performance.now() - fromMs) * 1_000);
  }
  return percentile(micros, 0.5);
}

function measureSite(size: Size, times: number): Costs {
  const costs: Costs = new Map();
  const { vips, hosts } = size;
  const site = new GrowingSite(size);
  let beforeMb = memoryMb();
  const grown = (name: string, count: number): void => {
    const nowMb = memoryMb();
    costs.set(name, ((nowMb - beforeMb) * 1_024) / count);
    beforeMb = nowMb;
  };
  for (let first = 0; first < vips; first += PER_ENTRY) {
    const count = Math.min(PER_ENTRY, vips - first);
    site.follow(site.apply(...Array.from({ length: count }, (_, at) => site.vipCommands(first + at)).flat()));
    site.follow(site.activate());
  }
  grown("memory per VIP, KB", vips);
  for (let first = 0; first < hosts; first += PER_ENTRY) {
    const count = Math.min(PER_ENTRY, hosts - first);
    site.follow(site.apply(...Array.from({ length: count }, (_, at) => site.hostCommand(first + at))));
  }
  grown("memory per host, KB", hosts);
  for (let vip = 0; vip < vips; vip++) site.follow(site.apply(site.allocation(vip)));
  grown("memory per port range, KB", vips);

  const spread = (at: number, count: number): number => (at * 7_919) % count;
  costs.set(
    "change a VIP, us",
    timeOf(
      times,
      (at) => site.vipCommands(spread(at, vips), 9_000 + at),
      (commands) => {
        site.follow(site.apply(...commands));
        site.follow(site.activate());
      },
    ),
  );
  costs.set(
    "register a host, us",
    timeOf(
      times,
      (at) => site.hostCommand(spread(at, hosts), at + 1),
      (command) => site.follow(site.apply(command)),
    ),
  );
  costs.set(
    "grant and return ports, us",
    timeOf(
      times * 10,
      (at) => site.allocation(spread(at, vips)),
      (command) => {
        const granted = site.apply(command);
        site.follow(granted);
        site.follow(site.apply(site.release(command, granted.results[0])));
      },
    ),
  );
  const objects = vips + hosts;
  let fromMs = performance.now();
  const chunks = [...site.state.snapshot()];
  costs.set("write a snapshot, us per object", ((performance.now() - fromMs) * 1_000) / objects);
  fromMs = performance.now();
  site.state.restore(chunks, site.state.appliedIndex);
  costs.set("restore a snapshot, us per object", ((performance.now() - fromMs) * 1_000) / objects);
  return costs;
}

/**
 * Measures a MUX with this many known flows. The packets take as much memory as those of `flowsMax` flows, so that only
 * the MUX's own memory differs.
 */
function measureFlows(flows: number, flowsMax: number): Costs {
  const beforeMb = memoryMb();
  const empty = siteOf({ trustedFlows: flows });
  const costs: Costs = new Map([["memory per flow, bytes", ((memoryMb() - beforeMb) * 2 ** 20) / flows]]);
  assert(empty.tables.index() > 0, "the tables exist until they are measured");
  const { mux, batches } = knownFlows(flows);
  const packets: PacketBatch[] = [];
  for (let copies = flowsMax / flows; copies > 0; copies--) packets.push(...batches.map(copyOf));
  const out = new PacketBatch();
  const nanos: number[] = [];
  let next = 0;
  for (const endMs = performance.now() + FLOWS_MS; performance.now() < endMs;) {
    const fromMs = performance.now();
    let count = 0;
    for (let at = 0; at < 64; at++) {
      const batch = packets[next++ % packets.length]!; // in range
      out.clear();
      mux.process(batch, Math.floor(fromMs), out);
      count += batch.count;
    }
    nanos.push(((performance.now() - fromMs) * 1e6) / count);
  }
  costs.set("packet of a known flow, ns", percentile(nanos, 0.5));
  return costs;
}

function copyOf(batch: PacketBatch): PacketBatch {
  const copy = new PacketBatch({ packets: batch.count, bytes: batch.arena.byteLength });
  for (let at = 0; at < batch.count; at++) copy.append(batch.packet(at));
  return copy;
}

await runBenchmark({
  name: "growth",
  question: "How do memory per object and time per operation change when a site is ten times as large?",
  options: {
    vips: { meaning: "VIPs of the larger site, with three rules each", default: 20_000, min: 100, max: 21_000 },
    hosts: { meaning: "hosts of the larger site, with 13 backends each", default: 10_000, min: 100, max: 10_000 },
    flows: { meaning: "flows of the larger MUX", default: 1_000_000, min: 10_000, max: 4_000_000 },
    times: { meaning: "repetitions of each operation", default: 200, min: 10, max: 10_000 },
  },
  run: ({ vips, hosts, flows, times }) => {
    const sizes = [FACTOR, 1].map((factor) => {
      const ofFlows = measureFlows(Math.ceil(flows / factor), flows);
      progress(`${numberText(Math.ceil(flows / factor))} flows measured`);
      const size = { vips: Math.ceil(vips / factor), hosts: Math.ceil(hosts / factor) };
      const costs = measureSite(size, times);
      progress(`${numberText(size.vips)} VIPs and ${numberText(size.hosts)} hosts measured`);
      return new Map([...costs, ...ofFlows]);
    });
    const [small, large] = sizes as [Costs, Costs];
    print(
      `\n${"".padEnd(36)}${`1/${FACTOR}`.padStart(12)}${"full size".padStart(12)}${"ratio".padStart(8)}\n${numberText(vips)} VIPs, ${numberText(hosts)} hosts, ${numberText(flows)} flows`,
    );
    const ratios = [...large].map(([name, cost]) => {
      const before = small.get(name) ?? Number.NaN;
      const text = [before, cost].map((one) => numberText(one, one < 100 ? 1 : 0).padStart(12)).join("");
      print(`${name.padEnd(36)}${text}${numberText(cost / before, 2).padStart(8)}`);
      return [name, cost / before] as const;
    });
    const most = (kind: (name: string) => boolean): number =>
      Math.max(...ratios.filter(([name]) => kind(name)).map(([, ratio]) => ratio));
    const isMemory = (name: string): boolean => name.startsWith("memory");
    return Promise.resolve({
      vipKb: resultNumber(large.get("memory per VIP, KB") ?? null, 1),
      hostKb: resultNumber(large.get("memory per host, KB") ?? null, 1),
      rangeKb: resultNumber(large.get("memory per port range, KB") ?? null, 1),
      changeRatioMax: resultNumber(
        most((name) => name.endsWith(", us")),
        2,
      ),
      packetRatio: resultNumber(
        most((name) => name.startsWith("packet")),
        2,
      ),
      memoryRatioMax: resultNumber(most(isMemory), 2),
      timeRatioMax: resultNumber(
        most((name) => !isMemory(name)),
        2,
      ),
    });
  },
});
