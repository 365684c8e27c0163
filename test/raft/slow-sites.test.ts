/** Replicas with default timeouts on slow disks, distant links and slow name servers. */
import { describe, expect, test } from "vitest";
import { testSeed } from "../kit/virtual-world.js";
import { RaftCluster } from "./raft-cluster.js";

interface Site {
  readonly syncMs?: number;
  readonly oneWayMs?: number;
  readonly lookUpMs?: number;
}

const SITES: readonly [string, Site][] = [
  ["300 ms per fsync", { syncMs: 300 }],
  ["1.2 s per fsync", { syncMs: 1_200 }],
  ["150 ms between replicas", { oneWayMs: 150 }],
  ["400 ms between replicas", { oneWayMs: 400 }],
  ["5 s per name look-up", { lookUpMs: 5_000 }],
  ["all of it", { syncMs: 300, oneWayMs: 150, lookUpMs: 2_000 }],
];
const LEADER_MS = 40_000;

function slowDown({ world, replicas }: RaftCluster, { syncMs = 0, oneWayMs = 0.2, lookUpMs = 0 }: Site): void {
  world.links.setDefault({ delayMs: [oneWayMs, 1.05 * oneWayMs], lookUpMs });
  for (const { machine } of replicas.values()) world.disk(machine).slowSync(syncMs);
}

/** Waits for a leader that stays. */
async function settle(cluster: RaftCluster): Promise<void> {
  let [term, sinceMs] = [0, 0];
  const stays = (): boolean => {
    const now = cluster.leader?.node.status().term ?? 0;
    if (now !== term) [term, sinceMs] = [now, cluster.world.nowMs];
    return term > 0 && cluster.world.nowMs - sinceMs > 5_000;
  };
  await cluster.world.runUntil(stays, LEADER_MS, "a leader that stays");
}

describe.each([3, 5])("%i replicas", (size) => {
  test.each(SITES)("elect leaders, write and read with %s", async (name, site) => {
    const cluster = await new RaftCluster({ seed: testSeed(`${size} ${name}`) }, { size }).start();
    slowDown(cluster, site);
    for (const sockets of ["closed", "silent"] as const) {
      await settle(cluster);
      const { id, node } = cluster.leader!;
      const { term } = node.status();
      for (const text of ["a", "b", "c"]) await cluster.write(text);
      for (const replica of cluster.live) await cluster.world.run(replica.node.readIndex(20_000));
      expect(node.status()).toMatchObject({ role: "leader", term });
      cluster.crash(id, sockets === "silent" ? { sockets } : {});
      await settle(cluster);
      await cluster.restart(id);
      await cluster.converge(LEADER_MS);
    }
    expect(cluster.live.flatMap(({ failures }) => failures)).toEqual([]);
  });
});

test("a site that was slow fails over as fast as ever once it is quiet", async () => {
  const cluster = await new RaftCluster({ seed: testSeed("quiet again") }, { size: 3 }).start();
  slowDown(cluster, { syncMs: 300, oneWayMs: 150 });
  await settle(cluster);
  slowDown(cluster, {});
  for (const text of ["a", "b", "c"]) await cluster.write(text);
  await cluster.world.advance(40_000);
  cluster.crash(cluster.leader!.id, { sockets: "silent" });
  await cluster.awaitLeader(300);
});
