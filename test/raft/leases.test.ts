/** Reads under a lease stay linearizable while the replicas have different settings. */
import { expect, test } from "vitest";
import { testSeed } from "../kit/virtual-world.js";
import { bytes, type ConfigChanges, RaftCluster } from "./raft-cluster.js";

const SLOW = { leaseReads: true, electionTimeoutMinMs: 3_000, electionTimeoutMaxMs: 5_000 };
const FAST = { electionTimeoutMinMs: 100, electionTimeoutMaxMs: 167 };

/** Returns three replicas whose leader has long timeouts, and its followers. */
async function start(name: string) {
  const cluster = await new RaftCluster({ seed: testSeed(name) }, { size: 3, config: SLOW }).start();
  const leader = await cluster.awaitLeader(15_000);
  return { cluster, leader, followers: cluster.live.filter((one) => one !== leader).map(({ id }) => id) };
}

test.each<[string, ConfigChanges, "before" | "after"]>([
  ["have shorter timeouts", FAST, "before"],
  ["use no leases", { ...FAST, leaseReads: false }, "before"],
  ["restart with shorter timeouts", FAST, "after"],
  ["restart without leases", { ...FAST, leaseReads: false }, "after"],
])("a leader that is cut off serves no stale read if its followers %s", async (name, settings, when) => {
  const { cluster, leader, followers } = await start(name);
  const { world } = cluster;
  for (const id of when === "before" ? followers : []) {
    await cluster.restart(id, settings);
    await world.advance(1_000);
  }
  await cluster.write("first");
  await world.run(leader.node.readIndex(1_000));
  for (const id of followers) world.cut(leader.machine, `m${id}`);
  for (const id of when === "after" ? followers : []) await cluster.restart(id, settings);
  await world.runUntil(() => cluster.leader !== null && cluster.leader !== leader, 2_000, "another leader");
  await world.run(cluster.leader!.node.propose(bytes("second")).applied);
  expect(leader.node.status().role).toBe("leader");
  await expect(world.run(leader.node.readIndex(50))).rejects.toMatchObject({ code: "UNAVAILABLE" });
});

test("a leader with promises of a quorum reads without asking, and one without them asks", async () => {
  const { cluster, leader, followers } = await start("promises");
  const readMs = async (): Promise<number> => {
    await cluster.world.advance(500);
    const sinceMs = cluster.world.nowMs;
    await cluster.world.run(leader.node.readIndex(1_000));
    return cluster.world.nowMs - sinceMs;
  };
  cluster.world.links.setDefault({ delayMs: [5, 5] });
  expect(await readMs()).toBeLessThan(1);
  for (const id of followers) await cluster.restart(id, { leaseReads: false });
  expect(await readMs()).toBeGreaterThanOrEqual(10);
});
