/**
 * Replicas of several builds in one cluster: the feature level, raising it, and the treatment of a build that does not
 * support it.
 */
import { afterEach, describe, expect, test } from "vitest";
import {
  CLUSTER_RAISE_FEATURE_LEVEL,
  OPERATOR_APPLY,
  OPERATOR_CLUSTER_STATUS,
  OPERATOR_GET,
} from "../../manager/api/methods.js";
import { RAFT_TIMINGS } from "../../manager/config.js";
import { VirtualWorld, testSeed } from "../kit/virtual-world.js";
import { VirtualManagers } from "./virtual-managers.js";

const RAISE = { featureLevel: 2 };
/** Settings of a replica with a build that supports only the first level. */
const OLD = { raft: { ...RAFT_TIMINGS, featureLevel: 1 } };

let managers: VirtualManagers | null = null;
afterEach(async () => {
  expect(managers?.failures ?? []).toEqual([]);
  await managers?.stopAll();
  managers = null;
});

/** Starts five replicas; those in `old` have an old build. */
async function scene(salt: string, old: readonly number[] = []): Promise<VirtualManagers> {
  const world = new VirtualWorld({ seed: testSeed(salt), logLevel: "info" });
  const started = new VirtualManagers(world, { overrides: { initialFeatureLevel: 1 } });
  await Promise.all(started.replicas.map(({ nodeId }) => start(started, nodeId, old.includes(nodeId))));
  await world.runUntil(() => started.leader() !== null, 5_000, "a leader");
  await world.advance(1_000);
  return started;
}

const start = (site: VirtualManagers, id: number, isOld: boolean): Promise<void> =>
  site.start(id, { bootstrap: true, ...(isOld ? OLD : {}) });

const levels = (site: VirtualManagers): readonly number[] => site.running.map(({ state }) => state.featureLevel);

async function replace(site: VirtualManagers, id: number, isOld: boolean): Promise<void> {
  site.kill(id);
  site.world.restart(`manager-${id}`, { disk: "process" });
  await site.start(id, isOld ? OLD : {});
  await site.world.advance(3_000);
}

let sequence = 0;
const apply = (site: VirtualManagers, id: number): Promise<unknown> =>
  site.call(id, OPERATOR_APPLY, {
    origin: { session: "5e55".padEnd(32, "0"), sequence: ++sequence },
    objects: [{ metadata: { name: `pool-${sequence}` }, backendPool: { members: [{ dip: "10.1.1.1" }] } }],
  });

describe("the feature level", () => {
  test("is raised by any replica once all support the next one, and persists over changes of leader and restarts", async () => {
    managers = await scene("raise");
    expect(levels(managers)).toEqual([1, 1, 1, 1, 1]);
    const leader = managers.leader() ?? 0;
    const answer = await managers.call((leader % 5) + 1, CLUSTER_RAISE_FEATURE_LEVEL, RAISE);
    expect(answer.featureLevel).toBe(2);
    await managers.world.advance(500);
    expect(levels(managers)).toEqual([2, 2, 2, 2, 2]);
    expect(await managers.call(leader, CLUSTER_RAISE_FEATURE_LEVEL, RAISE)).toMatchObject({ featureLevel: 2 });
    await replace(managers, leader, false);
    await apply(managers, leader);
    await managers.world.advance(500);
    expect(levels(managers)).toEqual([2, 2, 2, 2, 2]);
    expect(new Set(managers.running.map(({ state }) => state.digest())).size).toBe(1);
    const status = await managers.call(leader, OPERATOR_CLUSTER_STATUS, {});
    expect(status).toMatchObject({ featureLevel: 2, featureLevelMax: 10 });
  });

  test("is not raised while a replica has an old build or is down; the answer names that replica, and nothing is logged", async () => {
    managers = await scene("refused", [4]);
    const asked = ((managers.leader() ?? 0) % 5) + 1;
    const index = managers.manager(asked).state.appliedIndex;
    const refusal = await managers.refusal(asked, CLUSTER_RAISE_FEATURE_LEVEL, RAISE);
    expect(refusal.code).toBe("FAILED_PRECONDITION");
    expect(refusal.message).toBe("feature level 2: the build of replica 4 supports level 1: replace it");
    managers.kill(4);
    await managers.world.advance(3_000);
    const down = await managers.refusal(asked === 4 ? 5 : asked, CLUSTER_RAISE_FEATURE_LEVEL, RAISE);
    expect(down.message).toBe("feature level 2: replica 4 is not connected: start it, or remove it from the cluster");
    expect(managers.manager(asked === 4 ? 5 : asked).state.appliedIndex).toBe(index);
    // The old build is replaced by the next one.
    managers.world.restart("manager-4", { disk: "process" });
    await managers.start(4);
    await managers.world.advance(3_000);
    expect(await managers.call(4, CLUSTER_RAISE_FEATURE_LEVEL, RAISE)).toMatchObject({ featureLevel: 2 });
  });

  test("excludes a replica with an old build and tells it why; the others continue, and accept it again after its upgrade", async () => {
    managers = await scene("kept out");
    await managers.call(1, CLUSTER_RAISE_FEATURE_LEVEL, RAISE);
    await replace(managers, 3, true);
    await apply(managers, 1);
    const told = managers.world.log.lines.filter(({ event }) => event === "a replica refuses this one");
    expect(JSON.stringify(told)).toContain(
      "This cluster is at feature level 2, and the build of node 3 supports level 1: run a newer build there.",
    );
    const newest = managers.manager(1).state.appliedIndex;
    expect(managers.manager(3).state.appliedIndex).toBeLessThan(newest);
    await replace(managers, 3, false);
    await managers.world.advance(3_000);
    expect(managers.manager(3).state.appliedIndex).toBeGreaterThanOrEqual(newest);
  });

  test("2 includes descriptions of VIPs: below it they are refused with the command that raises it", async () => {
    managers = await scene("description");
    const leader = managers.leader() ?? 0;
    const request = (description: string) => ({
      origin: { session: "5e55".padEnd(32, "0"), sequence: ++sequence },
      objects: [{ metadata: { name: "web" }, vip: { address: "203.0.113.10", description } }],
    });
    expect((await managers.refusal(leader, OPERATOR_APPLY, request("The shop"))).message).toBe(
      "objects[0] spec.description: needs feature level 2, and the cluster is at level 1; raise it with: ananta cluster upgrade",
    );
    await managers.call(leader, CLUSTER_RAISE_FEATURE_LEVEL, RAISE);
    const follower = (leader % 5) + 1; // it may not know the new level yet
    await managers.call(follower, OPERATOR_APPLY, request("The shop"));
    const ref = { kind: "Vip", name: "web" };
    expect((await managers.call(leader, OPERATOR_GET, { ref })).object?.vip?.description).toBe("The shop");
    expect((await managers.refusal(follower, OPERATOR_APPLY, request("x".repeat(257)))).message).toContain(
      "is not a description; write at most 256 characters on one line",
    );
  });

  test("rises by one at a time, and not above the highest one of this build", async () => {
    managers = await scene("bounds");
    const refusal = await managers.refusal(1, CLUSTER_RAISE_FEATURE_LEVEL, { featureLevel: 3 });
    expect(refusal.message).toBe("feature level 3: level 2 comes before it");
    const unknown = await managers.refusal(1, CLUSTER_RAISE_FEATURE_LEVEL, { featureLevel: 11 });
    expect(unknown.message).toBe("feature_level: this build supports levels 1 to 10, not 11");
  });
});
