/**
 * Measures what clients notice when the processes of a load balancer stall, die or starve (`busy/faults.ts`), with real
 * packets through network namespaces of this machine. The load balancers run in turns, and get the same calls.
 */
import "./busy/own-site.js";
import { AGENTLESS, ANANTA } from "./busy/ananta.js";
import { faultsOf } from "./busy/faults.js";
import { HAPROXY, NFTABLES } from "./busy/peers.js";
import { printTrials, resultOf } from "./busy/report.js";
import { makeServers } from "./busy/site.js";
import { runTrial, untilServing, type Trial } from "./busy/trial.js";
import { print, runBenchmark } from "./measure/benchmark.js";
import { expectRoomForSite, inSite } from "./real/site.js";

const VARIANTS = [ANANTA, AGENTLESS, HAPROXY, NFTABLES];

/** Returns the items that `--only` names, or all if it names none of them. */
function selected<Item extends { readonly name: string }>(all: readonly Item[], parts: readonly string[]) {
  const named = all.filter(({ name }) => parts.includes(name));
  return named.length > 0 ? named : all;
}

await runBenchmark({
  name: "busy",
  question: "Do calls fail or wait when a load balancer's processes stall or die, compared with HAProxy and nftables?",
  options: {
    stall: { meaning: "seconds for which all processes stop", default: 60, min: 0, max: 600 },
    down: { meaning: "seconds from the kill of all processes to their start", default: 10, min: 1, max: 600 },
    seconds: { meaning: "length of the cases random, starve and restart", default: 12, min: 2, max: 600 },
    connections: { meaning: "new connections/s", default: 1_000, min: 100, max: 10_000 },
    downloads: { meaning: "downloads at a time", default: 100, min: 0, max: 1_000 },
    queries: { meaning: "DNS queries/s", default: 200, min: 0, max: 10_000 },
    outbound: { meaning: "outbound calls/s of all hosts", default: 60, min: 0, max: 10_000 },
    seed: { meaning: "seed of the arrivals and of the random stalls", default: 1, min: 0, max: 2 ** 31 },
  },
  parts: ["stop", "kill", "random", "starve", "restart", ...VARIANTS.map(({ name }) => name)],
  run: async (options, _, parts) => {
    await expectRoomForSite({ "gcc libc6-dev": ["cc"], haproxy: ["haproxy"], keepalived: ["keepalived"] });
    const faults = selected(faultsOf(options), parts);
    for (const fault of faults) fault.check?.();
    print(`Seed ${options.seed}. HAProxy has no UDP, so it gets no DNS queries.`);
    const trials: Trial[] = [];
    for (const variant of selected(VARIANTS, parts))
      await inSite(
        () => makeServers().then(() => variant.start()),
        async () => {
          for (const fault of faults) {
            await untilServing(variant);
            trials.push(await runTrial(variant, fault, options));
          }
        },
      );
    printTrials(trials);
    return resultOf(VARIANTS, trials);
  },
});
