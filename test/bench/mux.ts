/**
 * Throughput of a MUX's pipeline in memory on one core, and more: 64-byte packets of known flows (1, 10 k, 100 k, 1 M
 * of them) and a SYN flood; the memory that a packet allocates; the memory of a MUX with as many entries as in the
 * paper; balance and disruption of its Maglev tables. The rate over loopback I/O is measured separately.
 * test/bench/README.md describes the method.
 */
import { createSocket } from "node:dgram";
import { assert } from "../../lib/core/assert.js";
import { PacketBatch } from "../../lib/dataplane/packet-batch.js";
import { bytesAllocated, collectGarbage } from "./measure/allocation.js";
import { print, progress, runBenchmark } from "./measure/benchmark.js";
import { compareBuilds, compareVariants } from "./measure/compare-builds.js";
import { numberText, resultNumber, spreadOf, spreadText } from "./measure/statistics.js";
import { maglevReport } from "./mux/maglev-report.js";
import { knownFlows, largeSite, PACKET_BYTES, PACKETS_PER_BATCH, synFlood, type Traffic } from "./mux/traffic.js";

const FLOWS = [1, 10_000, 100_000, 1_000_000] as const;
const WARM_UP_MS = 1_000;
/**
 * Number of batches between two measurements of the heap: few enough that even 200 bytes per packet would not fill the
 * young generation.
 */
const ALLOCATION_TURNS = 64;

interface Measured {
  readonly rates: readonly number[];
  readonly bytesPerPacket: number;
}

/**
 * The kinds of traffic are measured alternately, run by run, so that a slow phase of the machine affects all of them.
 */
function measure(name: string, traffic: Traffic, runs: number, runMs: number): Measured {
  const out = new PacketBatch();
  const { mux } = traffic;
  // Whole milliseconds, read once per 64 batches, so that reading the clock does not count as work of the pipeline.
  let nowMs = Math.floor(performance.now());
  const turn = (): void => {
    out.clear();
    mux.process(traffic.next(), nowMs, out);
  };
  for (const until = performance.now() + WARM_UP_MS; performance.now() < until;) turn();
  const rates: number[] = [];
  for (let run = 0; run < runs; run++) {
    let turns = 0;
    const from = performance.now();
    let to = from;
    while (to - from < runMs) {
      for (let i = 0; i < 64; i++) turn();
      turns += 64;
      to = performance.now();
      nowMs = Math.floor(to);
      mux.tick(nowMs, out);
    }
    rates.push((turns * PACKETS_PER_BATCH * 1_000) / (to - from));
  }
  const bytesPerPacket = bytesAllocated(turn, ALLOCATION_TURNS) / PACKETS_PER_BATCH;
  traffic.check(performance.now());
  progress(`${name}: ${spreadText(spreadOf(rates))} packets/s`);
  return { rates, bytesPerPacket };
}

/** Sends packets as datagrams on loopback to the pipeline and back, as in the embedded default, with 64 in flight. */
async function loopback(runMs: number): Promise<number> {
  const traffic = knownFlows(10_000);
  const [arrived, out] = [new PacketBatch(), new PacketBatch()];
  const [client, mux] = [createSocket("udp4"), createSocket("udp4")];
  for (const socket of [client, mux]) await new Promise<void>((done) => socket.bind(0, "127.0.0.1", () => done()));
  const send = (from: typeof client, packet: Uint8Array, to: typeof client): void =>
    from.send(packet, to.address().port, "127.0.0.1");
  mux.on("message", (bytes) => {
    arrived.clear();
    out.clear();
    arrived.append(bytes);
    traffic.mux.process(arrived, performance.now(), out);
    if (out.count > 0) send(mux, out.packet(0), client);
  });
  const packets = traffic.next();
  let returned = 0;
  const sendNext = (): void => send(client, packets.packet(returned % packets.count), mux);
  client.on("message", () => {
    returned++;
    sendNext();
  });
  for (let i = 0; i < 64; i++) sendNext();
  await new Promise((done) => setTimeout(done, runMs));
  client.close();
  mux.close();
  return (returned * 1_000) / runMs;
}

const TRAFFIC = [
  ...FLOWS.map((flows) => ({
    name: `${numberText(flows)} ${flows === 1 ? "flow" : "flows"}`,
    make: knownFlows,
    flows,
  })),
  { name: "SYN flood", make: synFlood, flows: 0 },
];

const MODULE = "test/bench/mux/traffic.js";

/** Smallest ratio of the packet rates with and without the samples from which a MUX finds its busiest clients. */
async function compareRecords(runs: number, seconds: number): Promise<number | null> {
  const comparison = { traffic: TRAFFIC, module: MODULE, runs, seconds };
  const ratio = await compareVariants(comparison, "WithoutRecords", "a MUX with and without samples");
  print(`samples: ${ratio ?? "?"} of the packet rate without them`);
  return ratio;
}

await runBenchmark({
  name: "mux",
  question: "How many packets does a MUX's pipeline forward on one core, in memory, and what does a packet allocate?",
  options: {
    runs: { meaning: "runs of each traffic", default: 5, min: 1, max: 100 },
    seconds: { meaning: "length of a run", default: 2, min: 1, max: 60 },
    records: { meaning: "1: compare with a MUX that samples no packets, too", default: 0, min: 0, max: 1 },
  },
  comparesBuilds: true,
  run: async ({ runs, seconds, records }, against) => {
    collectGarbage();
    const before = process.memoryUsage().rss;
    const site = largeSite();
    collectGarbage();
    const residentMb = (process.memoryUsage().rss - before) / 2 ** 20;
    site.check();
    print(
      `${numberText(site.endpoints)} endpoints and ${numberText(site.ranges * 8)} SNAT ports: ${numberText(residentMb)} MB resident (the paper's MUX: 1 GB)`,
    );
    const measured = new Map<string, Measured>();
    for (const { name, make, flows } of TRAFFIC) measured.set(name, measure(name, make(flows), runs, seconds * 1_000));
    print(
      `\npackets of ${PACKET_BYTES} bytes, IPv4 in IPv4, one core; ${runs} runs of ${seconds} s, median [smallest..largest]`,
    );
    for (const [name, { rates, bytesPerPacket }] of measured) {
      const spread = spreadOf(rates);
      const each = `${numberText(1e9 / spread.median)} ns/packet`;
      print(
        `${name.padEnd(16)} ${spreadText(spread).padEnd(36)} packets/s ${each.padStart(14)} ${numberText(bytesPerPacket, 3)} bytes allocated/packet`,
      );
    }
    print(`over loopback UDP, one datagram per packet: ${numberText(await loopback(seconds * 1_000))} packets/s`);
    for (const line of maglevReport()) print(line);
    const one = measured.get("1 flow");
    const known = measured.get("100,000 flows");
    const flood = measured.get("SYN flood");
    assert(one !== undefined && known !== undefined && flood !== undefined, "all were measured");
    return {
      packetsPerSecondOneFlow: resultNumber(spreadOf(one.rates).median),
      packetsPerSecond100k: resultNumber(spreadOf(known.rates).median),
      packetsPerSecondSynFlood: resultNumber(spreadOf(flood.rates).median),
      bytesPerPacketAllocated: resultNumber(Math.max(...[...measured.values()].map((m) => m.bytesPerPacket)), 3),
      residentMb: resultNumber(residentMb, 1),
      ...(against === null ? {} : { slowerPercentMax: await compareBuilds(TRAFFIC, MODULE, against, runs, seconds) }),
      ...(records === 0 ? {} : { recordsRatio: await compareRecords(runs, seconds) }),
    };
  },
});
