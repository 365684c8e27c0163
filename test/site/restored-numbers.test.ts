/** No number that a client, MUX or host has seen goes back after a restore, or means something else afterwards. */
import { afterEach, expect, it } from "vitest";
import { CLUSTER_EPOCH_MAX, firstNumberOf } from "../../lib/core/cluster-epoch.js";
import type { AnantaError } from "../../lib/core/errors.js";
import type { Method } from "../../lib/runtime/env.js";
import { cluster, operator } from "../../manager/api/methods.js";
import { DatabaseSite, DIPS, PORT_CHECK } from "./database-site.js";
import { type Backup, backUp, restore } from "./restored-site.js";
import { addressesOf, replicaName } from "./virtual-managers.js";
import { poolObject } from "./whole-site.js";

/** Time in ms in which MUXes and hosts find restored Managers, and a fenced pool serves again. */
const BACK_MS = 8_000;

let dbs: DatabaseSite;
afterEach(() => dbs.stop());

const ask = <Request, Response>(...call: [Method<Request, Response>, Request]) =>
  dbs.site.managers.call(dbs.site.managers.leader()!, ...call);
const change = (name: string, drainTimeoutSeconds: number): Promise<void> =>
  dbs.site.apply(poolObject(name, DIPS, { drainTimeoutSeconds }));
const generationOf = async (name: string): Promise<number> =>
  (await ask(operator.get, { ref: { kind: "BackendPool", name } })).object!.metadata!.generation!;

/**
 * Each number that others keep. A term of Raft, the id of a host or pool, and a host's incarnation are missing: they
 * travel only on streams whose hello has the cluster's epoch. So do SNAT ports, which `e2e/restore.test.ts` follows.
 */
const NUMBERS: Readonly<Record<string, () => Promise<number> | number>> = {
  "epoch of the cluster": async () => (await ask(operator.clusterStatus, {})).identity!.clusterEpoch!,
  "commit index": async () => (await ask(operator.clusterStatus, {})).commitIndex!,
  "index of a list, from which a watch resumes": async () => (await ask(operator.list, { kind: "Vip" })).index!,
  "index in force at the MUXes": async () => (await ask(operator.clusterStatus, {})).muxSafeIndex!,
  "incarnation of a MUX, which its peers and the hosts compare": async () =>
    (await ask(operator.clusterStatus, {})).muxes![0]!.incarnation!,
  "generation and ETag of an object that has changed": () => generationOf("old"),
  "generation and ETag of an object that has not": () => generationOf("db"),
  "generation and ETag of an object that is created again": () => generationOf("new"),
};

async function readAll(): Promise<Readonly<Record<string, number>>> {
  const read: Record<string, number> = {};
  for (const [name, number] of Object.entries(NUMBERS)) read[name] = await number();
  return read;
}

/** Changes everything more often than the restored site will. */
async function work(): Promise<void> {
  for (let count = 2; count < 9; count++) for (const name of ["old", "new"]) await change(name, count);
  expect(await dbs.ananta("pool switch db")).toMatchObject({ code: 0 });
  await dbs.site.advance(1_500);
}

async function start(): Promise<Backup> {
  dbs = await DatabaseSite.start(expect.getState().currentTestName ?? "", { muxes: 2 });
  await dbs.expose({ singleActive: "fenced", probe: PORT_CHECK });
  for (const count of [100, 101]) await change("old", count);
  return backUp(dbs.site);
}

async function restoreFrom(backup: Backup, clusterEpoch: number, count = 3): Promise<void> {
  await restore(dbs.site, backup, { clusterEpoch, count });
  await dbs.site.advance(BACK_MS);
}

const activeTerm = () => dbs.site.managers.manager(dbs.site.managers.leader()!).state.activeMembers()[0]!;

it.each([
  ["the same backup", false, [2, 3]],
  ["a backup of the restored site", true, [2, 3]],
  ["the same backup, with dates as epochs", false, [20_270_101, 20_270_102]],
])("all numbers rise with a restore, and with a second one from %s", async (_, backsUpAgain, epochs) => {
  let backup = await start();
  for (const clusterEpoch of epochs) {
    await work();
    const [before, { epoch, dipId }] = [await readAll(), activeTerm()];
    await restoreFrom(backup, clusterEpoch);
    await change("new", 1);
    for (const [name, number] of Object.entries(await readAll())) expect(number, name).toBeGreaterThan(before[name]!);
    expect(activeTerm().epoch, "epoch of a pool, for which leases are granted").toBeGreaterThanOrEqual(epoch);
    expect(activeTerm().dipId).toBe(dipId);
    if (backsUpAgain) backup = await backUp(dbs.site);
  }
});

it.each([3, 1])("a watch and a conditional write from before a restore of %i replicas are refused", async (count) => {
  const backup = await start();
  await work();
  const [fromIndex, generation] = [(await ask(operator.list, { kind: "Vip" })).index!, await generationOf("old")];
  await restoreFrom(backup, 2, count);
  const { world, managers } = dbs.site;
  for (let round = 0; round < 30; round++) {
    const objects = [{ metadata: { name: "old", generation }, backendPool: { members: [] } }];
    const origin = { session: String(round).padStart(32, "0"), sequence: 1 };
    await expect(ask(operator.apply, { origin, objects })).rejects.toMatchObject({ code: "GENERATION_CONFLICT" });
    await change("old", round);
  }
  const channel = world.env("desk").network.connect(managers.apiAddresses[0]!);
  const end = new Promise<AnantaError | null>((closed) => {
    channel.subscribe(operator.watch, { kind: "BackendPool", fromIndex }).listen({ message: () => undefined, closed });
  });
  expect(await world.run(end, 1_000)).toMatchObject({ code: "FAILED_PRECONDITION" });
  channel.close();
});

it("a replica that joins after a restore skips the indexes without entries, instead of hanging", async () => {
  await restoreFrom(await start(), 2);
  const { world, managers } = dbs.site;
  const own = addressesOf(4);
  await managers.start(4, { join: true, bootstrap: false, clusterEpoch: 2, replicas: [...managers.replicas, own] });
  await ask(cluster.addReplica, own);
  await world.runUntil(() => managers.manager(4).state.appliedIndex > firstNumberOf(2), 2_000);
});

it("no read shows a generation of the backup while the first leader begins the epoch", async () => {
  const backup = await start();
  await restore(dbs.site, backup);
  const { world, managers } = dbs.site;
  for (const { nodeId } of managers.replicas) world.disk(replicaName(nodeId)).slowSync(20);
  await world.runUntil(() => managers.leader() !== null, BACK_MS);
  expect(await generationOf("old")).toBeGreaterThan(firstNumberOf(2));
});

it("a MUX that stops after a restore leaves its pool", async () => {
  await restoreFrom(await start(), 2);
  await dbs.site.stopMux(1);
  const { muxes } = await ask(operator.clusterStatus, {});
  expect(muxes!.map(({ name, state }) => `${name!} ${state!}`).sort()).toEqual(["mux-1 left", "mux-2 live"]);
});

it("a rollback after a restore finds the generation before", async () => {
  await restoreFrom(await start(), 2);
  expect(await dbs.ananta("rollback pool old")).toMatchObject({ code: 0 });
  expect((await dbs.ananta("get pool old -o yaml")).out).toContain("drainTimeoutSeconds: 100");
  expect(firstNumberOf(CLUSTER_EPOCH_MAX) * 1.05).toBeLessThan(Number.MAX_SAFE_INTEGER);
});
