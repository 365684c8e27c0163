/**
 * Duration of the MUX's XDP program for a packet of a known flow, compared with a minimal program that only
 * encapsulates. Needs root.
 */
import { print, runBenchmark } from "./measure/benchmark.js";
import { resultNumber, spreadOf, spreadText } from "./measure/statistics.js";
import { measurePrograms } from "./xdp/programs.js";

await runBenchmark({
  name: "xdp",
  question: "How long does the MUX's XDP program take for a packet of a known flow?",
  options: { runs: { meaning: "of each program, in turns; 200,000 packets each", default: 50, min: 1, max: 10_000 } },
  run: ({ runs }) => {
    const times = measurePrograms(runs);
    const [mux, inUdp, minimal] = [spreadOf(times.mux), spreadOf(times.inUdp), spreadOf(times.minimal)];
    print(`ns per packet, 64 bytes of IPv4 and TCP, ${runs} runs, median [smallest..largest]`);
    print(`the MUX's program      ${spreadText(mux)}`);
    print(`the same, UDP tunnel   ${spreadText(inUdp)}`);
    print(`minimal encapsulation  ${spreadText(minimal)}`);
    return Promise.resolve({
      xdpNsPerPacket: resultNumber(mux.median),
      xdpUdpTunnelNsPerPacket: resultNumber(inUdp.median),
      minimalXdpNsPerPacket: resultNumber(minimal.median),
    });
  },
});
