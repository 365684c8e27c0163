import { describe, expect, it } from "vitest";
import { hostItemKey } from "../../../lib/dataplane/host-items.js";
import { hasReserve, startAgent, type AgentWorld } from "./agent-world.js";

/** Heartbeats come every 3 s, and the move follows within 5 s. */
const MOVED_MS = 8_500;

/** An agent with a reserve and without a stream to the leader. */
async function startAwayFromLeader(title: string) {
  const setup = await startAgent(title);
  await hasReserve(setup);
  const inUse = [setup.active(), setup.standby()];
  const leader = setup.replicas.find((replica) => !inUse.includes(replica))!; // there are three replicas
  return { ...setup, leader };
}

async function startAtLeader(title: string) {
  const setup = await startAwayFromLeader(title);
  setup.cluster.leader = { address: setup.leader.address, term: 7 };
  await setup.world.runUntil(
    () => setup.agent.status().standbyReplica === setup.leader.address,
    MOVED_MS,
    "the stream to the leader",
  );
  return setup;
}

/** Removes all TCP ranges from the host's tables, as if flows had used their ports, so that it requests more. */
function takePorts({ agent }: AgentWorld): void {
  const changes = [...agent.dataplane.tables.items()].flatMap((item) =>
    item.kind === "range" && item.protocol === 6 ? [{ op: "remove", key: hostItemKey(item) } as const] : [],
  );
  agent.dataplane.tables.apply({ kind: "changes", changes }, agent.dataplane.tables.index());
}

describe("an agent and the leader", () => {
  it("moves its standby to the leader, sends requests there, and still follows the same replica", async () => {
    const setup = await startAtLeader("to the leader");
    const { world, cluster, agent, leader } = setup;
    const active = setup.active();
    expect(agent.status().switches).toBe(0);
    const asked = cluster.requests.length;
    takePorts(setup);
    await world.runUntil(() => cluster.requests.length > asked, 1_000, "a request");
    await world.runUntil(() => agent.status().openRequests === 0, 1_000, "its answer");
    await world.advance(500);
    expect(new Set(cluster.requests.slice(asked).map(({ replica }) => replica))).toEqual(new Set([leader.address]));
    expect(setup.active()).toBe(active);
    expect(agent.status().inForce.index).toBe(cluster.index);
  });

  it("does not change its streams if one of them leads there already", async () => {
    const setup = await startAwayFromLeader("there already");
    const { world, cluster, agent } = setup;
    const [active, standby] = [setup.active(), setup.standby()];
    const hellos = cluster.hellos.length;
    cluster.leader = { address: active.address, term: 7 };
    await world.advance(20_000);
    cluster.leader = { address: standby.address, term: 8 };
    await world.advance(20_000);
    expect([setup.active(), setup.standby()]).toEqual([active, standby]);
    expect(cluster.hellos).toHaveLength(hellos);
    expect(agent.status().switches).toBe(0);
  });

  it("ignores a leader of an older term", async () => {
    const setup = await startAtLeader("older term");
    const { world, cluster, leader } = setup;
    // there are three replicas
    const other = setup.replicas.find((replica) => replica !== leader && replica !== setup.active())!;
    cluster.leader = { address: other.address, term: 6 };
    await world.advance(20_000);
    expect(setup.standby()).toBe(leader);
  });

  // The terms of the new epoch begin low, and each stream names the leader once, before the first view of that epoch is
  // in force.
  it("accepts the leader of a restored cluster, whose terms begin again", async () => {
    const setup = await startAtLeader("restored");
    const { world, cluster, agent } = setup;
    cluster.epoch = 2;
    cluster.leader = null;
    for (const replica of setup.replicas) replica.keepsViews = true;
    for (const replica of setup.replicas) replica.closeStreams();
    await world.advance(2_000);
    const inUse = (): readonly (string | null)[] => [agent.status().activeReplica, agent.status().standbyReplica];
    const other = setup.replicas.find(({ address }) => !inUse().includes(address))!; // there are three replicas
    cluster.leader = { address: other.address, term: 2 };
    await world.advance(3_500);
    for (const replica of setup.replicas) {
      replica.keepsViews = false;
      replica.pump();
    }
    await world.runUntil(() => inUse().includes(other.address), MOVED_MS, "a stream to the leader");
    await world.advance(1_000);
    expect(agent.status().inForce.clusterEpoch).toBe(2);
  });

  it("connects to a leader whose address was unknown at first, once it gets the address", async () => {
    const setup = await startAwayFromLeader("unknown leader");
    const { world, cluster, agent } = setup;
    const fourth = await cluster.addReplica(world);
    cluster.leader = { address: fourth.address, term: 7 };
    await world.advance(20_000);
    expect(agent.status().standbyReplica).not.toBe(fourth.address);
    const addresses = [...setup.replicas.map(({ address }) => address), fourth.address];
    setup.active().say({ beat: { appliedIndex: cluster.index, managers: { addresses, index: 5, clusterEpoch: 1 } } });
    const atFourth = (): boolean =>
      [agent.status().activeReplica, agent.status().standbyReplica].includes(fourth.address);
    await world.runUntil(atFourth, MOVED_MS, "a stream to the leader");
  });

  it("repeats its requests on the remaining stream as soon as the leader has died", async () => {
    const setup = await startAtLeader("leader died");
    const { world, cluster, agent, leader } = setup;
    const active = setup.active();
    cluster.executes = false;
    const asked = cluster.requests.length;
    takePorts(setup);
    await world.runUntil(() => cluster.requests.length > asked, 1_000, "a request");
    const [open] = cluster.requests.slice(asked);
    expect(open?.replica).toBe(leader.address);
    cluster.executes = true;
    world.crash(leader.machine);
    const tookMs = await world.runUntil(() => agent.status().openRequests === 0, 1_000, "the answer");
    expect(tookMs).toBeLessThan(50);
    expect(cluster.requests.at(-1)?.replica).toBe(active.address);
    expect(cluster.requests.at(-1)?.request.origin).toEqual(open?.request.origin);
  });

  it("waits 300 ms for a paused leader once, and then uses another replica", async () => {
    const setup = await startAtLeader("leader paused");
    const { world, cluster, agent, leader } = setup;
    const active = setup.active();
    leader.isSilent = true;
    const asked = cluster.requests.length;
    takePorts(setup);
    const firstMs = await world.runUntil(() => cluster.requests.length > asked, 2_000, "the copy");
    expect(firstMs).toBeGreaterThanOrEqual(295);
    await world.runUntil(() => agent.status().openRequests === 0, 1_000, "the answer");
    expect(agent.status().standbyReplica).not.toBe(leader.address);
    expect(setup.active()).toBe(active);
    await world.advance(1_500); // the view was requested again, and is in force
    const later = cluster.requests.length;
    takePorts(setup);
    await world.runUntil(() => cluster.requests.length > later, 150, "the next request");
    expect(cluster.requests.at(-1)?.replica).toBe(active.address);
  });

  it("tries to reach an unreachable leader less and less often, and keeps a standby meanwhile", async () => {
    const setup = await startAwayFromLeader("unreachable leader");
    const { world, cluster, agent, leader } = setup;
    const active = setup.active();
    world.crash(leader.machine);
    cluster.leader = { address: leader.address, term: 7 };
    const hellos = cluster.hellos.length;
    let without = 0;
    for (let second = 0; second < 300; second++) {
      await world.advance(1_000);
      if (agent.status().standbyReplica === null) without++;
    }
    // After at most 5 s, then after at least 5, 10, 20, 40, 80, 80 s. Each attempt lasts 12 s and sends one hello to
    // another replica.
    expect(cluster.hellos.length - hellos).toBeGreaterThanOrEqual(2);
    expect(cluster.hellos.length - hellos).toBeLessThanOrEqual(7);
    expect(without).toBeLessThanOrEqual(7 * 14);
    expect(setup.active()).toBe(active);
    expect(agent.status().switches).toBe(0);
  });
});
