/**
 * Duration of the MUX's XDP program for each kind of packet, beside a million open connections. A minimal program that
 * only encapsulates is the base. Needs root.
 */
import { availableParallelism } from "node:os";
import { assert } from "../../lib/core/assert.js";
import { print, runBenchmark } from "./measure/benchmark.js";
import { resultNumber, type Spread, spreadOf, spreadText } from "./measure/statistics.js";
import { ACKS, DATAGRAMS, type Family, frameOf, KNOWN, REPLIES, SYNS, type Traffic } from "./xdp/frames.js";
import { MeasuredMux, minimalProgram, REPEAT, timed } from "./xdp/programs.js";
import { gains, pin } from "./xdp/two-processors.js";

/** Number of new flows after a quiet time that are no flood. */
const CALM_FLOWS = 25_000;
const QUIET_MS = 4_000;

interface Row {
  readonly title: string;
  /** Part of the keys of `RESULT`. */
  readonly key: string;
  readonly traffic: Traffic;
  /** Whether the MUX must take the new flows of this row for a flood, or remember them. Absent: it begins none. */
  readonly flows?: "flood" | "remembered";
}

const ONE = { ...KNOWN, bits: 0 };
const ROWS: readonly Row[] = [
  { title: "one offloaded flow", key: "", traffic: ONE },
  { title: "a million offloaded flows", key: "MillionFlows", traffic: KNOWN },
  { title: "SYN flood", key: "Syn", traffic: SYNS, flows: "flood" },
  { title: "datagram flood", key: "FirstDatagram", traffic: DATAGRAMS, flows: "flood" },
  { title: "ACK flood", key: "Ack", traffic: ACKS },
  { title: "remembered SYNs", key: "RememberedSyn", traffic: SYNS, flows: "remembered" },
  { title: "remembered datagrams", key: "RememberedDatagram", traffic: DATAGRAMS, flows: "remembered" },
  { title: "replies to SNAT ports", key: "Snat", traffic: REPLIES },
];

function measure(mux: MeasuredMux, frame: Uint8Array, flows: Row["flows"]): number {
  if (flows === "flood") mux.timed(frame, REPEAT / 2);
  mux.elapse(flows === "remembered" ? QUIET_MS : 1);
  const before = mux.floodedPackets;
  const ns = mux.timed(frame, flows === "remembered" ? CALM_FLOWS : REPEAT);
  const flooded = mux.floodedPackets - before;
  assert(flows === "flood" ? flooded > 0.99 * REPEAT : flooded === 0, "only a flood is taken for one");
  return ns;
}

await runBenchmark({
  name: "xdp",
  question: "How long does the MUX's XDP program take for a packet?",
  options: { runs: { meaning: "of each kind of packet, in turns", default: 21, min: 1, max: 1_000 } },
  run: async ({ runs }) => {
    const hasTwo = availableParallelism() > 1;
    pin();
    const muxes = { IPv4: new MeasuredMux("IPv4", 2 ** KNOWN.bits), IPv6: new MeasuredMux("IPv6", 2 ** KNOWN.bits) };
    const minimal = minimalProgram().program("take");
    const seriesOf = (family: Family) => {
      const frames = new Map(ROWS.map(({ traffic }) => [traffic, frameOf(family, traffic)]));
      return ROWS.map((row) => ({ ...row, family, frame: frames.get(row.traffic)!, times: [] as number[] }));
    };
    const [ipv4, ipv6, ofMinimal] = [seriesOf("IPv4"), seriesOf("IPv6"), [] as number[]];
    for (let run = 0; run < runs; run++) {
      ofMinimal.push(timed(minimal, frameOf("IPv4", ONE)));
      for (const { family, frame, flows, times } of [...ipv4, ...ipv6])
        times.push(measure(muxes[family], frame, flows));
    }
    const line = (title: string, spreads: readonly Spread[], digits = 0): void =>
      print(`${title.padEnd(28)}${spreads.map((spread) => spreadText(spread, digits).padEnd(24)).join("")}`.trimEnd());
    print(`ns per packet, IPv4 and IPv6, ${runs} runs, median [smallest..largest]`);
    line("minimal encapsulation", [spreadOf(ofMinimal)]);
    for (const [at, { title, times }] of ipv4.entries()) line(title, [times, ipv6[at]!.times].map(spreadOf));
    const result: Record<string, number | null> = { minimalXdpNsPerPacket: resultNumber(spreadOf(ofMinimal).median) };
    for (const { key, family, times } of [...ipv4, ...ipv6])
      result[`xdp${key}${family === "IPv4" ? "" : "Ipv6"}NsPerPacket`] = resultNumber(spreadOf(times).median);
    result["xdpUdpTunnelNsPerPacket"] = result["xdpNsPerPacket"] ?? null;

    muxes.IPv4.timed(frameOf("IPv4", KNOWN), 2 ** KNOWN.bits); // afterwards no flow needs the pipeline
    if (hasTwo) print("rate of two processors, in times that of one");
    const scaled = [
      { title: "minimal encapsulation", key: "minimalXdp", program: minimal, traffic: ONE },
      ...ROWS.slice(0, 3).map((row) => ({ ...row, key: `xdp${row.key}`, program: muxes.IPv4.take })),
    ];
    for (const { title, key, program, traffic } of hasTwo ? scaled : []) {
      const spread = spreadOf(await gains(program, frameOf("IPv4", traffic), frameOf("IPv4", traffic, 12_345), runs));
      line(title, [spread], 2);
      result[`${key}SecondProcessorGain`] = resultNumber(spread.median, 2);
    }
    return result;
  },
});
