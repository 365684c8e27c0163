/** The majority of the replicas is gone for good, and a new cluster begins from what a survivor has. */
import { describe, expect, it } from "vitest";
import { nodeId } from "../../lib/core/brands.js";
import { CLUSTER_SAVE_SNAPSHOT, OPERATOR_APPLY, OPERATOR_HISTORY } from "../../manager/api/methods.js";
import { managerConfig } from "../../manager/config.js";
import { restoreHistories } from "../../manager/history/history-backup.js";
import { readSnapshotFile, restoreDataFolder, writeSnapshotFile } from "../../manager/raft/index.js";
import { readStoppedReplica } from "../../manager/stopped-replica.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { CLUSTER_ID, replicaName, VirtualManagers } from "./virtual-managers.js";

const FILE = "/backup.snap";
const SURVIVOR = replicaName(1);

async function create(managers: VirtualManagers, name: string): Promise<void> {
  const origin = { session: Buffer.from(name.padEnd(16)).toString("hex"), sequence: 1 };
  const objects = [{ metadata: { name }, backendPool: { members: [{ dip: "10.0.0.1" }] } }];
  await managers.call(1, OPERATOR_APPLY, { origin, objects });
}

async function survivor(name: string): Promise<{ world: VirtualWorld; managers: VirtualManagers }> {
  const world = new VirtualWorld({ seed: testSeed(name) });
  const managers = new VirtualManagers(world, { count: 3, overrides: { raft: { snapshotEveryEntries: 10 } } });
  await managers.startAll();
  for (const pool of ["a", "b", "c", "d", "e", "f"]) await create(managers, pool);
  await world.advance(1_000);
  for (const id of [2, 3]) managers.kill(id);
  await world.advance(5_000);
  return { world, managers };
}

/** Restores the file as a cluster of one replica, and expects the pools and their history, old and new. */
async function expectRestored(world: VirtualWorld, managers: VirtualManagers): Promise<void> {
  const { disk } = world.restart(SURVIVOR);
  const file = await world.run(readSnapshotFile(disk, FILE));
  const [own] = managers.replicas;
  await world.run(
    restoreDataFolder({
      disk,
      file,
      folder: "/new",
      owner: { clusterId: CLUSTER_ID, clusterEpoch: 2, nodeId: nodeId(1) },
      voters: [{ id: nodeId(1), address: own!.raftAddress, service: own!.apiAddress }],
      prepare: () => restoreHistories(disk, "/new", file.history!()),
    }),
  );
  await managers.start(1, { dataFolder: "/new", clusterEpoch: 2, bootstrap: false, replicas: [own!] });
  await world.advance(1_000);
  await create(managers, "g");
  expect(managers.manager(1).state.objects("BackendPool", null)).toHaveLength(7);
  const { changes, gaps } = await managers.call(1, OPERATOR_HISTORY, {});
  expect(changes?.map((change) => change.name).join("")).toBe("gfedcba");
  expect(gaps).toEqual([]);
}

describe("a survivor gives its state and its history", () => {
  it("while it runs, and says what may be missing", async () => {
    const { world, managers } = await survivor("running survivor");
    const channel = world.env("operator").network.connect(managers.apiAddresses[0]!);
    const [parts, doubts]: [Uint8Array[], string[]] = [[], []];
    const ended = new Promise((closed) => {
      channel.subscribe(CLUSTER_SAVE_SNAPSHOT, { stale: true, withHistory: true }).listen({
        message: (part) => (parts.push(Uint8Array.from(part.data ?? [])), doubts.push(...(part.doubts ?? []))),
        closed,
      });
    });
    expect(await world.run(ended)).toBeNull();
    expect(doubts).toEqual([expect.stringMatching(/^replica 1 last saw a majority \d s ago: changes after index/)]);
    await world.run(writeSnapshotFile(world.env(SURVIVOR).disk, FILE, parts));
    await expectRestored(world, managers);
  });

  it("when it is stopped, but not while it holds its folder", async () => {
    const { world, managers } = await survivor("stopped survivor");
    const { replicas } = managers;
    const config = managerConfig({
      nodeId: nodeId(1),
      clusterId: CLUSTER_ID,
      dataFolder: `/data/${SURVIVOR}`,
      replicas,
    });
    const env = world.env(SURVIVOR);
    await expect(world.run(readStoppedReplica(env, config, true))).rejects.toMatchObject({ code: "STORAGE_LOCKED" });
    await world.run(managers.manager(1).stop());
    const { parts, damage } = await world.run(readStoppedReplica(env, config, true));
    expect(damage).toBeNull();
    await world.run(writeSnapshotFile(env.disk, FILE, parts));
    await expectRestored(world, managers);
  });
});
