/** Managers and Host Agents on virtual time. */
import { createAgent, type Agent } from "../../../agent/agent.js";
import { agentConfig, type AgentTimings } from "../../../agent/config.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import type { AnantaError } from "../../../lib/core/errors.js";
import type { Env } from "../../../lib/runtime/env.js";
import { CLUSTER_ID } from "../../kit/fake-managers.js";
import { AgentCluster } from "./agent-cluster.js";

export type AgentWorld = Awaited<ReturnType<typeof startAgent>>;

export const managers = (title: string) => new AgentCluster().start(title, 3);

export interface MakeAgent {
  readonly name?: string;
  readonly dip?: string;
  readonly timings?: Partial<AgentTimings>;
}

export function makeAgent(
  env: Env,
  machine: string,
  { name = machine, dip = "10.1.1.1", timings = {} }: MakeAgent = {},
): { agent: Agent; failures: AnantaError[] } {
  const failures: AnantaError[] = [];
  const config = agentConfig({
    name,
    clusterId: CLUSTER_ID,
    managers: ["manager-1:7000", "manager-2:7000", "manager-3:7000"],
    dataFolder: "/data",
    dips: [{ address: dip as IpAddress, nic: `${machine}:9001` }],
    io: { kind: "fabric", listen: `${machine}:4000`, router: "router:4000", vmListen: `${machine}:5000` },
    timings,
  });
  const layout = { endpoints: 1_024, outbounds: 1_024, ranges: 16_384, flows: 16_384, endedFlows: 1_024 };
  return { agent: createAgent(env, config, { failed: (error) => failures.push(error), layout }), failures };
}

export async function startAgent(title: string, options: MakeAgent = {}) {
  const { world, cluster, replicas } = await managers(title);
  const { agent, failures } = makeAgent(world.env("host-1"), "host-1", options);
  await world.run(agent.start());
  return { world, cluster, replicas, agent, failures, ...cluster.streamsOf(agent) };
}

/** Waits until the initial reserve of TCP and UDP ports is in force. */
export const hasReserve = ({ world, agent }: Pick<AgentWorld, "world" | "agent">): Promise<number> =>
  world.runUntil(
    () => agent.status().rangesInForce >= 8 && agent.status().openRequests === 0,
    5_000,
    "the base reserve",
  );
