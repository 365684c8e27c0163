/**
 * The leader's six stages (Ananta Figure 10):
 *   apply, delete   -> vip-validation -> vip-configuration ->\
 *   (agents know)   -> route-management (activate)         -> \
 *   allocate, release            -> snat-management        -->  proposer -> log -> apply -> reply
 *   register-host                -> host-agent-management  -> /
 *   join, leave, lose MUX, tick  -> mux-pool-management    ->/
 */
import type { Clock } from "../../lib/runtime/env.js";
import type { Executor } from "../seda/executor.js";
import { Stage } from "../seda/stage.js";
import type { QueueName } from "../state/commands/commands.js";
import type { StateMachine } from "../state/state-machine.js";
import {
  HOST_AGENT_MANAGEMENT,
  MUX_POOL_MANAGEMENT,
  ROUTE_MANAGEMENT,
  SNAT_MANAGEMENT,
  VIP_CONFIGURATION,
  VIP_VALIDATION,
} from "./policy.js";
import type { Proposer } from "./proposer.js";
import type { SnatManagement } from "./snat-management.js";
import type { QueuedSubmission } from "./submission.js";
import { vipConfiguration } from "./vip-configuration.js";
import { vipValidation } from "./vip-validation.js";

export type Stages = {
  readonly vipValidation: Stage<"configuration", QueuedSubmission>;
  readonly vipConfiguration: Stage<"configuration", QueuedSubmission>;
  readonly routeManagement: Stage<"activate", QueuedSubmission>;
  readonly snatManagement: Stage<"release" | "allocate", QueuedSubmission>;
  readonly hostAgentManagement: Stage<"health" | "register", QueuedSubmission>;
  readonly muxPoolManagement: Stage<"membership" | "housekeeping", QueuedSubmission>;
};

/** Stage that has each queue. Changes of the configuration enter at the first of their two stages. */
export const STAGE_OF = {
  configuration: "vipValidation",
  activate: "routeManagement",
  allocate: "snatManagement",
  release: "snatManagement",
  health: "hostAgentManagement",
  register: "hostAgentManagement",
  membership: "muxPoolManagement",
  housekeeping: "muxPoolManagement",
} as const satisfies Record<QueueName, keyof Stages>;

export function createStages(parts: {
  readonly clock: Clock;
  readonly state: StateMachine;
  readonly executor: Executor;
  readonly proposer: Proposer;
  readonly snat: SnatManagement;
}): Stages {
  const { clock, state, executor, proposer, snat } = parts;
  const shared = { executor, clock, hasRoom: () => proposer.hasRoom() };
  const submissionsOf = (batch: readonly QueuedSubmission[]) => batch.map(({ submission }) => submission);
  const propose = (batch: readonly QueuedSubmission[]): void => proposer.propose(submissionsOf(batch));
  const configure = vipConfiguration(state, proposer);
  const stages: Stages = {
    vipValidation: new Stage({
      ...shared,
      policy: VIP_VALIDATION,
      hasRoom: () => true, // this stage proposes nothing itself
      handle: vipValidation({ featureLevel: () => state.featureLevel, next: () => stages.vipConfiguration }),
    }),
    vipConfiguration: new Stage({ ...shared, policy: VIP_CONFIGURATION, handle: configure }),
    routeManagement: new Stage({ ...shared, policy: ROUTE_MANAGEMENT, handle: propose }),
    snatManagement: new Stage({
      ...shared,
      policy: SNAT_MANAGEMENT,
      batchMax: () => snat.batchMax,
      pausesBacklogs: true,
      handle: (batch, done) => snat.handle(submissionsOf(batch), done),
    }),
    hostAgentManagement: new Stage({ ...shared, policy: HOST_AGENT_MANAGEMENT, handle: propose }),
    muxPoolManagement: new Stage({ ...shared, policy: MUX_POOL_MANAGEMENT, handle: propose }),
  };
  const proposing: readonly Stage<string, QueuedSubmission>[] = [
    stages.muxPoolManagement,
    stages.routeManagement,
    stages.hostAgentManagement,
    stages.vipConfiguration,
    stages.snatManagement,
  ];
  proposer.onRoom(() => {
    for (const stage of proposing.toSorted((a, b) => a.compare(b))) stage.poke();
  });
  return stages;
}
