/** A small site without faults, for tests of single ones. */
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { createRandom } from "../../lib/core/random.js";
import type { Fault, FaultKind } from "./fault-script.js";
import type { WorldPlan } from "./world-plan.js";

export const QUIET: WorldPlan = {
  seed: 1,
  budget: "within",
  managers: 3,
  muxes: 2,
  hosts: 2,
  featureLevel: FEATURE_LEVEL_MAX,
  disk: {},
  link: {},
  clockRates: new Map(),
  faultMs: 3_000,
  faults: [],
  recoveryMs: 15_000,
  raft: { tickMs: 40, heartbeatMs: 120, electionTimeoutMinMs: 600, electionTimeoutMaxMs: 1_000 },
  clients: { requesters: 1, pauseMs: 60, portsMax: 8, objects: 0, operatorPauseMs: 900, flows: 2 },
};

/** Returns a fault whose first draws, each below `bound`, are these. They choose its targets. */
export function fault(kind: FaultKind, atMs: number, forMs: number, bound = 1, draws: readonly number[] = []): Fault {
  for (let seed = 1; ; seed++) {
    const random = createRandom(seed);
    if (draws.every((draw) => random.below(bound) === draw)) return { kind, atMs, forMs, seed, strength: 1 };
  }
}
