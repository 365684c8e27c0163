/**
 * Throughput of a Host Agent's pipeline in memory on one core, and the memory that a packet allocates. The traffic is
 * 64-byte packets of established flows, half in each direction: client flows of a VIP (DNAT and reverse NAT), SNAT
 * flows, and flows between VIPs that go straight from host to host. test/bench/README.md describes the method.
 */
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import {
  directFlows,
  type HostTraffic,
  inboundFlows,
  PACKET_BYTES,
  PACKETS_PER_BATCH,
  snatFlows,
} from "./agent/traffic.js";
import { bytesAllocated } from "./measure/allocation.js";
import { print, progress, runBenchmark } from "./measure/benchmark.js";
import { compareBuilds, compareVariants } from "./measure/compare-builds.js";
import { numberText, resultNumber, spreadOf, spreadText } from "./measure/statistics.js";

const FLOWS = [1, 10_000, 100_000] as const;
const WARM_UP_MS = 1_000;
/** Few enough batches that even 200 bytes per packet would not fill the young generation. */
const ALLOCATION_TURNS = 64;

interface Measured {
  readonly rates: readonly number[];
  readonly bytesPerPacket: number;
}

function measure(name: string, traffic: HostTraffic, runs: number, runMs: number): Measured {
  const out = new PacketBatch();
  const { agent } = traffic;
  let nowMs = 0;
  let packets = 0;
  const turn = (): void => {
    const batch = traffic.next();
    packets += batch.count;
    out.clear();
    agent.process(batch, nowMs, out);
  };
  const begunMs = performance.now();
  while (performance.now() - begunMs < WARM_UP_MS) turn();
  const rates: number[] = [];
  for (let run = 0; run < runs; run++) {
    packets = 0;
    const from = performance.now();
    let to = from;
    while (to - from < runMs) {
      for (let i = 0; i < 64; i++) turn();
      to = performance.now();
      nowMs = Math.floor(to - begunMs);
      out.clear();
      agent.tick(nowMs, out);
    }
    rates.push((packets * 1_000) / (to - from));
  }
  const bytesPerPacket = bytesAllocated(turn, ALLOCATION_TURNS) / PACKETS_PER_BATCH;
  traffic.check(nowMs);
  progress(`${name}: ${spreadText(spreadOf(rates))} packets/s`);
  return { rates, bytesPerPacket };
}

const KINDS = [
  { kind: "inbound", make: inboundFlows },
  { kind: "SNAT", make: snatFlows },
  { kind: "FastPath", make: directFlows },
] as const;
const TRAFFIC = FLOWS.flatMap((flows) =>
  KINDS.map(({ kind, make }) => ({ name: `${kind}, ${numberText(flows)}`, make, flows })),
);

const MODULE = "test/bench/agent/traffic.js";

/** Smallest ratio of the packet rates with and without records of flows. */
async function compareRecords(runs: number, seconds: number): Promise<number | null> {
  const comparison = { traffic: TRAFFIC, module: MODULE, runs, seconds };
  const ratio = await compareVariants(comparison, "WithoutRecords", "a host with and without records of flows");
  print(`records of flows: ${ratio ?? "?"} of the packet rate without them`);
  return ratio;
}

await runBenchmark({
  name: "agent",
  question:
    "How many packets does a Host Agent's pipeline translate on one core, in memory, and what does a packet allocate?",
  options: {
    runs: { meaning: "runs of each traffic", default: 5, min: 1, max: 100 },
    seconds: { meaning: "length of a run", default: 2, min: 1, max: 60 },
    records: { meaning: "1: compare with a host that keeps no records of flows, too", default: 0, min: 0, max: 1 },
  },
  comparesBuilds: true,
  run: async ({ runs, seconds, records }, against) => {
    const measured = new Map<string, Measured>();
    for (const { name, make, flows } of TRAFFIC) measured.set(name, measure(name, make(flows), runs, seconds * 1_000));
    print(
      `\npackets of ${PACKET_BYTES} bytes, IPv4 in IPv4 from the wire, one core; ${runs} runs of ${seconds} s, median [smallest..largest]`,
    );
    for (const [name, { rates, bytesPerPacket }] of measured) {
      const spread = spreadOf(rates);
      const each = `${numberText(1e9 / spread.median)} ns/packet`;
      print(
        `${name.padEnd(18)} ${spreadText(spread).padEnd(36)} packets/s ${each.padStart(14)} ${numberText(bytesPerPacket, 3)} bytes allocated/packet`,
      );
    }
    const rate = (name: string): number | null => resultNumber(spreadOf(measured.get(name)!.rates).median);
    return {
      packetsPerSecondOneFlow: rate("inbound, 1"),
      packetsPerSecondInbound: rate(`inbound, ${numberText(100_000)}`),
      packetsPerSecondSnat: rate(`SNAT, ${numberText(100_000)}`),
      ...(against === null ? {} : { slowerPercentMax: await compareBuilds(TRAFFIC, MODULE, against, runs, seconds) }),
      ...(records === 0 ? {} : { recordsRatio: await compareRecords(runs, seconds) }),
    };
  },
});
