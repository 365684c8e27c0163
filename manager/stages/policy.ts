/**
 * Policy of all stages in one table: priorities, queue lengths, waiting times, fairness, retry times, and what a full
 * queue refuses. VIP configuration has priority over SNAT (Ananta §3.5.1). Membership of the MUX pool has priority over
 * both, because grants wait for every live MUX. Releases of ports have priority over requests, because they free ports.
 * No backlog starves a less urgent stage: it soon becomes overdue, and gets a batch (seda/stage.ts, 7).
 *
 * Lengths: an agent has one open request per DIP and protocol, so the length of `allocate` limits the DIPs served at
 * once. A full queue of 65,536 is 1.3 s of work at 50,000 grants/s, about as long as a connection can wait. Each tenant
 * may queue as many requests as are served in 200 ms. An agent without an answer for 300 ms also asks another replica,
 * so a longer queue would create duplicate work. Further requests are refused at once, with a retry time.
 */
import type { SharePolicy } from "../seda/queue-shares.js";
import type { StagePolicy } from "../seda/stage.js";

/**
 * Limits of one tenant in the queue. `lengthMin` is two batches. The retry time may exceed the few seconds after which
 * a connection gives up, because other connections of the DIP still need ports.
 */
const TENANT_SHARE: SharePolicy = { waitTargetMs: 200, lengthMin: 2_048, retryAfterMaxMs: 30_000 };

const CONFIGURATION = {
  kind: "configuration",
  fairness: "tenant",
  whenFull: "refuse",
  lengthMax: 1_024,
  retryAfterMs: 1_000,
  waitMaxMs: 30_000,
} as const;

export const VIP_VALIDATION: StagePolicy<"configuration"> = {
  name: "vip-validation",
  priority: 2,
  batchMax: 16,
  kinds: [CONFIGURATION],
};

export const VIP_CONFIGURATION: StagePolicy<"configuration"> = {
  name: "vip-configuration",
  priority: 3,
  batchMax: 16,
  kinds: [CONFIGURATION],
};

export const ROUTE_MANAGEMENT: StagePolicy<"activate"> = {
  name: "route-management",
  priority: 1,
  batchMax: 16,
  kinds: [
    { kind: "activate", fairness: "tenant", whenFull: "refuse", lengthMax: 64, retryAfterMs: 100, waitMaxMs: 10_000 },
  ],
};

export const SNAT_MANAGEMENT: StagePolicy<"release" | "allocate"> = {
  name: "snat-management",
  priority: 5,
  batchMax: 1_024,
  keyBatchMax: 64, // 64 requests cost less processor time than the fixed cost of a batch
  kinds: [
    {
      kind: "release",
      fairness: "tenant",
      whenFull: "refuse",
      lengthMax: 16_384,
      retryAfterMs: 500,
      waitMaxMs: 10_000,
    },
    {
      kind: "allocate",
      fairness: "tenant",
      whenFull: "refuse",
      lengthMax: 65_536,
      retryAfterMs: 200,
      waitMaxMs: 5_000,
      share: TENANT_SHARE,
    },
  ],
};

/**
 * Queue of a follower for requests to the leader, with the fairness and shares of the leader's own queue. One tenant's
 * requests cannot fill the stream to the leader, and refused ones cost the leader nothing. Releases bypass this queue.
 */
export const SNAT_FORWARDING: StagePolicy<"allocate"> = {
  ...SNAT_MANAGEMENT,
  name: "snat-forwarding",
  batchMax: 512,
  kinds: SNAT_MANAGEMENT.kinds.flatMap((policy) => (policy.kind === "allocate" ? { ...policy, kind: "allocate" } : [])),
};

/**
 * Health reports have priority over registrations, because a dead DIP gets traffic until its report is committed. Their
 * queue of 4,096 holds two reports of each of 2,000 hosts. If one host fills it alone, its oldest report is dropped,
 * because its next whole report replaces it.
 *
 * Registrations are handled in batches: hosts that register together mostly have members in the same pools, whose
 * tables are computed once per entry. A host of 50 DIPs takes some ms, and delays later commits by as much.
 */
export const HOST_AGENT_MANAGEMENT: StagePolicy<"health" | "register"> = {
  name: "host-agent-management",
  priority: 2,
  batchMax: 16,
  kinds: [
    {
      kind: "health",
      fairness: "host",
      whenFull: "drop-oldest",
      lengthMax: 4_096,
      retryAfterMs: 200,
      waitMaxMs: 10_000,
    },
    { kind: "register", fairness: "host", whenFull: "refuse", lengthMax: 4_096, retryAfterMs: 500, waitMaxMs: 10_000 },
  ],
};

export const MUX_POOL_MANAGEMENT: StagePolicy<"membership" | "housekeeping"> = {
  name: "mux-pool-management",
  priority: 0,
  batchMax: 64,
  kinds: [
    { kind: "membership", fairness: "one", whenFull: "refuse", lengthMax: 256, retryAfterMs: 200, waitMaxMs: 10_000 },
    { kind: "housekeeping", fairness: "one", whenFull: "refuse", lengthMax: 64, retryAfterMs: 100, waitMaxMs: 10_000 },
  ],
};
