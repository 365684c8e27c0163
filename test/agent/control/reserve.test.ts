import { describe, expect, it } from "vitest";
import { finishesCleanly } from "../../kit/finishes-cleanly.js";
import { hostItemKey } from "../../../lib/dataplane/host-items.js";
import { hasReserve, makeAgent, managers, startAgent } from "./agent-world.js";

describe("an agent and its reserve", () => {
  it("has ports of both protocols for every outbound DIP before the first connection", async () => {
    const setup = await startAgent("base reserve");
    const { world, cluster, agent } = setup;
    await hasReserve(setup);
    expect(agent.dataplane.snatDemand(world.nowMs).map(({ protocol, portsFree }) => ({ protocol, portsFree }))).toEqual(
      [
        { protocol: 6, portsFree: 32 },
        { protocol: 17, portsFree: 32 },
      ],
    );
    expect(cluster.executed.size).toBe(2);
    await world.advance(5_000);
    expect(cluster.executed.size).toBe(2);
    await world.run(agent.stop());
    await finishesCleanly(world, ["host-1"]);
  });

  // All MUXes were lost. Repeated refusals have made the pauses as long as 30 s.
  it("has ports at once when a MUX is live again", async () => {
    const { world, cluster, replicas } = await managers("mux is back");
    const { agent } = makeAgent(world.env("host-1"), "host-1");
    cluster.refusal = { code: "NO_LIVE_MUX", reason: "", retryAfterMs: 0, index: 1 };
    // Until the agent has seen the removal, its view shows a MUX that has left.
    for (const replica of replicas) replica.projectsTo = 2;
    await world.run(agent.start());
    await world.runUntil(() => cluster.hosts.size > 0 && agent.status().inForce.index > 0, 2_000);
    const host = cluster.host("host-1");
    const mux = [...host.items.values()].find(({ kind }) => kind === "mux")!;
    cluster.refusal.index = cluster.commit(host, { op: "remove", key: hostItemKey(mux) });
    await world.advance(60_000);
    const { refusals } = agent.status();
    expect(refusals, "the pauses grow").toBeLessThan(30);
    for (const replica of replicas) replica.projectsTo = Infinity;
    cluster.commit(host);
    await world.advance(1_000);
    expect(agent.status().refusals - refusals, "the MUX is still gone").toBeLessThanOrEqual(2);

    cluster.refusal = null;
    cluster.commit(host, { op: "upsert", item: mux });
    expect(await hasReserve({ world, agent })).toBeLessThan(400);
    await world.run(agent.stop());
  });
});
