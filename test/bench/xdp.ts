/**
 * Duration of the MUX's XDP program for a packet: of one known flow, compared with a minimal program that only
 * encapsulates; of a million known flows; and of new flows. Needs root.
 */
import { print, runBenchmark } from "./measure/benchmark.js";
import { resultNumber, spreadOf, spreadText } from "./measure/statistics.js";
import { measureManyFlows } from "./xdp/many-flows.js";
import { measurePrograms } from "./xdp/programs.js";

await runBenchmark({
  name: "xdp",
  question: "How long does the MUX's XDP program take for a packet?",
  options: { runs: { meaning: "of each program, in turns; 200,000 packets each", default: 50, min: 1, max: 10_000 } },
  run: ({ runs }) => {
    const times = measurePrograms(runs);
    const [mux, inUdp, minimal] = [spreadOf(times.mux), spreadOf(times.inUdp), spreadOf(times.minimal)];
    const many = measureManyFlows(runs);
    const [known, syns] = [spreadOf(many.known), spreadOf(many.syns)];
    const [datagrams, answers] = [spreadOf(many.datagrams), spreadOf(many.answers)];
    print(`ns per packet, 64 bytes of IPv4, ${runs} runs, median [smallest..largest]`);
    print(`one known flow         ${spreadText(mux)}`);
    print(`the same, UDP tunnel   ${spreadText(inUdp)}`);
    print(`minimal encapsulation  ${spreadText(minimal)}`);
    print(`a million known flows  ${spreadText(known)}`);
    print(`SYNs                   ${spreadText(syns)}`);
    print(`first datagrams        ${spreadText(datagrams)}`);
    print(`answers to SNAT ports  ${spreadText(answers)}`);
    return Promise.resolve({
      xdpNsPerPacket: resultNumber(mux.median),
      xdpUdpTunnelNsPerPacket: resultNumber(inUdp.median),
      minimalXdpNsPerPacket: resultNumber(minimal.median),
      xdpMillionFlowsNsPerPacket: resultNumber(known.median),
      xdpSynNsPerPacket: resultNumber(syns.median),
      xdpFirstDatagramNsPerPacket: resultNumber(datagrams.median),
      xdpSnatNsPerPacket: resultNumber(answers.median),
    });
  },
});
