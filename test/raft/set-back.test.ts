/** Replicas whose disk goes back in time, and replicas that move. */
import { describe, expect, test } from "vitest";
import { nodeId } from "../../lib/core/brands.js";
import { testSeed } from "../kit/virtual-world.js";
import { RaftCluster } from "./raft-cluster.js";

async function start(name: string, size = 3): Promise<RaftCluster> {
  const cluster = await new RaftCluster({ seed: testSeed(name) }, { size }).start();
  await cluster.write("before");
  await cluster.converge();
  return cluster;
}

/**
 * Replicas 1 and 2 commit a write while 3 is away. Then 1 is down, and 2 is set back. If 3 was the leader, 2 also
 * forgets the vote for its successor.
 */
async function setBack(as: "copy" | "image", { trustsFolder = false, leader = 1 } = {}): Promise<RaftCluster> {
  const cluster = await start(`set back ${as} ${trustsFolder}`);
  await cluster.world.run(cluster.leader!.node.transferLeadership(nodeId(leader)));
  await cluster.converge();
  const restore = cluster.world.disk("m2").save();
  cluster.crash(3);
  for (const text of ["acknowledged", "and committed on disk"]) await cluster.write(text);
  await cluster.world.advance(500);
  for (const id of [1, 2]) cluster.crash(id);
  restore(as);
  await cluster.restart(2, { trustsFolder });
  await cluster.restart(3);
  return cluster;
}

describe("a replica whose folder is a copy", () => {
  test("elects nobody with one that is behind, and votes again when it has caught up", async () => {
    const cluster = await setBack("copy");
    await cluster.world.advance(10_000);
    expect(cluster.leader).toBeNull();
    expect(cluster.replica(2).node.status().notVoting).toMatch(/^its data folder is a copy/);
    await cluster.restart(1);
    await cluster.converge();
    expect(cluster.replica(2).state.texts).toContain("acknowledged");
    await cluster.world.advance(500);
    cluster.crash(1);
    await cluster.restart(2);
    await cluster.write("after");
  });

  test("votes at once when an operator trusts it", async () => {
    await (await setBack("copy", { trustsFolder: true })).write("after");
  });

  test.each([1, 3])("works when all %i folders are copies, and all replicas run", async (size) => {
    const cluster = await start(`moved ${size}`, size);
    for (const { id, machine } of cluster.live) {
      cluster.crash(id);
      cluster.world.disk(machine).save()("copy");
    }
    for (let id = 1; id <= size; id++) await cluster.restart(id);
    await cluster.write("after");
    await cluster.world.advance(500);
    expect(cluster.live.map(({ node }) => node.status().notVoting)).toEqual(Array(size).fill(null));
    expect(cluster.leader?.state.texts).toEqual(["before", "after"]);
  });
});

test.each([
  [1, 0],
  [1, 5],
  [3, 1],
  [3, 5],
])("a replica whose entries a set-back has lost ends: leader %i, %i writes later", async (leader, writes) => {
  const cluster = await setBack("image", { leader });
  await cluster.awaitLeader();
  for (let n = 0; n < writes; n++) await cluster.write("after");
  const { failures, node } = await cluster.restart(1);
  await cluster.world.runUntil(() => failures.length > 0, 2_000, "its end");
  expect(failures[0]?.message).toMatch(/differs from this one in entry/);
  await expect(node.readIndex(100)).rejects.toThrow(/not running/);
});

test.each([
  ["all of them", [1, 2, 3], 20],
  ["one of them", [2], 20],
  ["all of them, before their first snapshot", [1, 2, 3], 0],
])("replicas follow the addresses in their settings when these move: %s", async (_which, moved, writes) => {
  const config = writes > 0 ? { snapshotEveryEntries: 5, trailingEntries: 1 } : {};
  const cluster = await new RaftCluster({ seed: testSeed("addresses") }, { size: 3, config }).start();
  for (let n = 0; n < writes; n++) await cluster.write("before");
  await cluster.converge();
  const before = cluster.replica(3).node.status().members;
  const voters = new Map(before.map(({ id, address }) => [id, moved.includes(id) ? `m${id}:7002` : address]));
  for (const id of voters.keys()) await cluster.restart(id, { voters });
  await cluster.write("after");
  await cluster.converge();
  const { members, snapshotIndex } = cluster.replica(3).node.status();
  expect(snapshotIndex > 0).toBe(writes > 0);
  expect(members.map(({ address }) => address)).toEqual([...voters.values()]);
});
