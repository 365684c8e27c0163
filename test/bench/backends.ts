/**
 * Measures what clients notice of members that restart, are slow or are busy (`backends/cases.ts`), with real packets
 * through network namespaces of this machine. Each load balancer (`backends/balancers.ts`) gets the same requests.
 */
import { BUSY_POOL, measureOnlyMember, measureQueues, measureRestarts, SLOW_MEMBER } from "./backends/cases.js";
import { makeSite } from "./backends/site.js";
import { runBenchmark } from "./measure/benchmark.js";
import { resultNumber } from "./measure/statistics.js";
import { expectRoomForSite, inSite } from "./real/site.js";

const figure = (value: number | undefined, digits = 0): number | null => resultNumber(value ?? null, digits);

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
        refused: figure(restarts?.refused),
        broken: figure(restarts?.broken),
        timeouts: figure(restarts?.timeouts),
        hashRefused: figure(restarts?.hashRefused),
        haproxyBroken: figure(restarts?.haproxyBroken),
        passedOn: figure(restarts?.passedOn),
        passedOnExtraP99Ms: figure(restarts?.passedOnExtraP99Ms, 1),
        warmExtraP99Ms: figure(restarts?.warmExtraP99Ms, 1),
        onlyMemberRefused: figure(only?.refused),
        onlyMemberTimeouts: figure(only?.timeouts),
        slowMemberP99Ms: figure(slow?.p99Ms),
        slowMemberP99Ratio: figure(slow?.ofHaproxy, 2),
        slowMemberHashP99Ratio: figure(slow?.ofHash, 2),
        busyPoolP99Ms: figure(busy?.p99Ms),
        busyPoolP99Ratio: figure(busy?.ofHaproxy, 2),
        busyPoolHashP99Ratio: figure(busy?.ofHash, 2),
      };
    });
  },
});
