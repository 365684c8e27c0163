/**
 * Measures what clients notice of members that restart, are slow or are busy (`backends/cases.ts`), with real packets
 * through network namespaces of this machine. Each load balancer (`backends/balancers.ts`) gets the same requests.
 */
import { BUSY_POOL, measureOnlyMember, measureQueues, measureRestarts, SLOW_MEMBER } from "./backends/cases.js";
import { makeSite } from "./backends/site.js";
import { runBenchmark } from "./measure/benchmark.js";
import { resultKey, resultNumber } from "./measure/statistics.js";
import { expectRoomForSite, inSite } from "./real/site.js";

/** A part that has not run has no keys. */
const figuresOf = (prefix: readonly string[], figures: Readonly<Record<string, number>> | null) =>
  Object.fromEntries(
    Object.entries(figures ?? {}).map(([key, value]) => [resultKey(...prefix, key), resultNumber(value, 2)]),
  );

await runBenchmark({
  name: "backends",
  question: "Are clients refused or kept waiting when members restart or are slow, compared with a hash and HAProxy?",
  options: {
    kills: { meaning: "kills of a service on each way, one a second", default: 50, min: 2, max: 200 },
    seconds: { meaning: "length of slow-member and busy-pool on each way", default: 20, min: 1, max: 300 },
    seed: { meaning: "seed of the times and sizes of the requests", default: 1, min: 0, max: 2 ** 32 - 1 },
  },
  parts: ["restarts", "only-member", "slow-member", "busy-pool"],
  run: async (options, _, parts) => {
    await expectRoomForSite({ "gcc libc6-dev": ["cc"], haproxy: ["haproxy"] });
    return inSite(makeSite, async () => {
      const restarts = parts.includes("restarts") ? await measureRestarts(options) : null;
      const only = parts.includes("only-member") ? await measureOnlyMember(options) : null;
      const slow = parts.includes("slow-member") ? await measureQueues(SLOW_MEMBER, options) : null;
      const busy = parts.includes("busy-pool") ? await measureQueues(BUSY_POOL, options) : null;
      return {
        ...figuresOf([], restarts),
        ...figuresOf(["onlyMember"], only),
        ...figuresOf(["slowMember"], slow),
        ...figuresOf(["busyPool"], busy),
      };
    });
  },
});
