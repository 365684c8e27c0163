/** An idle leader announces pauses between its rounds (manager/raft/core/pause.ts). */
import { expect, test } from "vitest";
import { CoreCluster, TICK_MS } from "./core-cluster.js";

const PAUSES = { afterTicks: 100, ticks: 37 };

/** Node 1 leads, and has just begun a pause. */
function idleCluster(size = 3): CoreCluster {
  const cluster = new CoreCluster({ size, seed: 1 });
  cluster.start();
  for (let id = 1; id <= size; id++) cluster.core(id).allowPauses(PAUSES);
  cluster.campaign(1);
  cluster.elapse(2_000);
  cluster.act(1, (core) => core.beatEarly());
  cluster.settle();
  return cluster;
}

function roundsIn(cluster: CoreCluster, ms: number): number {
  const { role } = cluster.core(1).state;
  if (role.kind !== "leader") throw new Error("node 1 does not lead");
  const before = role.round;
  cluster.elapse(ms);
  return role.round - before;
}

test.each([1, 3, 5])("the idle leader of %i voters starts a round every 400 ms, and nobody is due earlier", (size) => {
  const cluster = idleCluster(size);
  for (let id = 1; id <= size; id++) expect(cluster.core(id).dueInTicks() * TICK_MS).toBeGreaterThanOrEqual(390);
  expect(roundsIn(cluster, 4_200)).toBe(10);
  expect([cluster.leader, cluster.core(1).state.term]).toEqual([1, 1]);
});

test("a proposal ends the pause, and the next pause follows a second later", () => {
  const cluster = idleCluster();
  cluster.propose(1, "a");
  expect(roundsIn(cluster, 900)).toBe(30);
  cluster.elapse(500);
  expect(roundsIn(cluster, 4_000)).toBe(10);
});

test("a round that a follower has missed is repeated before its timeout (Z1)", () => {
  const cluster = idleCluster();
  cluster.partition([[1, 2], [3]]);
  expect(roundsIn(cluster, 420)).toBe(1);
  cluster.partition([[1, 2, 3]]);
  for (let tick = 0; tick < 100; tick++) {
    cluster.elapse(TICK_MS);
    expect(cluster.core(3).state.leader).toBe(1);
  }
});

test("followers wait for the end of an announced pause, also after an append (Z2)", () => {
  const cluster = idleCluster();
  cluster.propose(1, "a");
  cluster.settle();
  cluster.partition([[1], [2, 3]]);
  cluster.elapse(500);
  expect([2, 3].map((id) => cluster.core(id).state.leader)).toEqual([1, 1]);
  cluster.elapse(200);
  expect([2, 3]).toContain(cluster.core(2).state.leader);
  expect(cluster.core(1).state.role.kind).not.toBe("leader");
});

test.each([10, 370, 390])("a round can start early %i ms after the last one, and the next pause follows", (ms) => {
  const cluster = idleCluster();
  cluster.elapse(ms);
  cluster.act(1, (core) => core.beatEarly());
  cluster.settle();
  expect(cluster.core(1).dueInTicks() * TICK_MS).toBe(400);
});
