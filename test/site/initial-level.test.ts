/** The feature level of a site that nobody raises: the newest at its founding, and the same ever after. */
import { afterEach, describe, expect, test } from "vitest";
import { settingsOf } from "../../cli/site/process-settings.js";
import { readSite } from "../../cli/site/site-file.js";
import { SERVER_PORT } from "../../sandbox/site.js";
import { prepareSite } from "../../kubernetes/pods/site-upkeep.js";
import { ObjectClient } from "../../lib/client/object-client.js";
import { nodeId } from "../../lib/core/brands.js";
import { FEATURE_LEVEL_MAX, LEVEL_OF } from "../../lib/core/feature-level.js";
import { PORTS_PER_SPACE } from "../../lib/core/ports.js";
import { operator } from "../../manager/api/methods.js";
import { managerConfig, type ManagerOptions } from "../../manager/config.js";
import { readSnapshotFile, restoreDataFolder, writeSnapshotFile } from "../../manager/raft/index.js";
import { configOf, managerSettings } from "../../manager/settings.js";
import { readStoppedReplica } from "../../manager/stopped-replica.js";
import { SITE_FILE } from "../cli/site-file.js";
import { testSeed, VirtualWorld } from "../kit/virtual-world.js";
import { ananta } from "./desk.js";
import { CLUSTER_ID, replicaName, VirtualManagers } from "./virtual-managers.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const NEWEST = FEATURE_LEVEL_MAX;
const VIP = "203.0.113.10";
const DIP = "10.0.1.1";
const WEB = [
  poolObject("web", [DIP]),
  vipObject("web", VIP, { rules: [ruleObject("tcp/80 -> web:8080")], outbound: { pools: ["web"] } }),
];
/** Settings of a replica whose build supports level 5. Such a build founds a cluster at level 1. */
const OLDER = { raft: { featureLevel: 5 }, initialFeatureLevel: 1 };
/** Settings of a replica that does not win the first election. */
const PATIENT = { electionTimeoutMinMs: 1_500, electionTimeoutMaxMs: 2_500 };

const logged = (world: VirtualWorld): string => JSON.stringify(world.log.lines);

describe("replicas", () => {
  let managers: VirtualManagers;
  afterEach(async () => {
    expect(managers.failures).toEqual([]);
    await managers.stopAll();
  });

  /** Starts the first replicas of a new cluster of three, each with its settings. */
  async function found(name: string, ...founders: readonly Partial<ManagerOptions>[]): Promise<void> {
    managers = new VirtualManagers(new VirtualWorld({ seed: testSeed(name), logLevel: "info" }), { count: 3 });
    await Promise.all(founders.map((settings, at) => managers.start(at + 1, { bootstrap: true, ...settings })));
  }

  async function levels(): Promise<readonly number[]> {
    const isFounded = (): boolean => managers.running.every(({ state }) => state.site !== null);
    await managers.world.runUntil(isFounded, 20_000, "the first entry at all replicas");
    return managers.running.map(({ state }) => state.featureLevel);
  }

  const untilLeader = () => managers.world.runUntil(() => managers.leader() !== null, 10_000, "a leader");

  async function replace(id: number, settings: Partial<ManagerOptions> = {}): Promise<void> {
    managers.kill(id);
    managers.world.restart(replicaName(id), { disk: "process" });
    await managers.start(id, settings);
  }

  test.each([
    ["without the setting", "", NEWEST],
    ["with initialFeatureLevel", "managers: { initialFeatureLevel: 5 }\n", 5],
  ])("of a site file %s begin at its level", async (name, line, level) => {
    const read = readSite("site.yaml", SITE_FILE + line);
    if ("problems" in read) throw new Error(read.problems.join("\n"));
    const { site } = read;
    const founders = site.servers.slice(0, 3).map((server) => {
      const { initialFeatureLevel } = configOf(managerSettings.parse(settingsOf(site, server, "manager")));
      return { initialFeatureLevel };
    });
    await found(name, ...founders);
    expect(await levels()).toEqual([level, level, level]);
    for (const wrong of [0, NEWEST + 1])
      expect(readSite("site.yaml", `${SITE_FILE}managers: { initialFeatureLevel: ${wrong} }\n`)).toHaveProperty(
        "problems",
      );
  });

  test.each([0, 1, 2, 3, 5, 8])("begin at the newest level when the first leader dies after %i ms", async (ms) => {
    await found(`death after ${ms}`, {}, {}, {});
    await untilLeader();
    const first = managers.leader()!;
    await managers.world.advance(ms);
    managers.kill(first);
    expect(await levels()).toEqual([NEWEST, NEWEST]);
    await replace(first);
    expect(await levels()).toEqual([NEWEST, NEWEST, NEWEST]);
    expect(new Set(managers.running.map(({ state }) => state.site?.hashKey)).size).toBe(1);
  });

  test("give the defaults of the newest level to a request that comes before the first entry", async () => {
    await found("early request", {}, {}, {});
    await untilLeader();
    const leader = managers.leader()!;
    for (const id of [1, 2, 3].filter((other) => other !== leader))
      managers.world.links.setOneWay(replicaName(leader), replicaName(id), { delayMs: [30, 30] });
    expect(await managers.call(leader, operator.clusterStatus, {})).toMatchObject({ featureLevel: 0 });
    const origin = { session: "1".repeat(32), sequence: 1 };
    await managers.call(leader, operator.apply, { origin, objects: WEB, featureLevel: NEWEST });
    const { object } = await managers.call(leader, operator.get, { ref: { kind: "Vip", name: "web" } });
    expect(object?.vip?.outbound?.maxPorts).toBe(PORTS_PER_SPACE);
  });

  test.each([1, 2])("begin at the level of %i founders with an older build, and say so", async (count) => {
    const older = { raft: { ...OLDER.raft, ...PATIENT } };
    await found(`${count} older`, {}, count === 2 ? older : { raft: PATIENT }, older);
    expect(await levels()).toEqual([5, 5, 5]);
    expect(logged(managers.world)).toContain("because some founders run an older build");
  });

  test("refuse a founder with an older build that starts late, until its build is replaced", async () => {
    await found("late and older", {}, {});
    await levels();
    await managers.start(3, { bootstrap: true, ...OLDER });
    await managers.world.advance(3_000);
    expect(logged(managers.world)).toContain("the build of node 3 supports level 5: run a newer build there");
    await replace(3);
    expect(await levels()).toEqual([NEWEST, NEWEST, NEWEST]);
  });

  test.each([1, 5])("stay at level %i when all get a newer build, also with bootstrap still set", async (level) => {
    const older = { ...OLDER, initialFeatureLevel: level };
    await found(`newer builds at ${level}`, older, older, older);
    await levels();
    await Promise.all([1, 2, 3].map((id) => replace(id, { bootstrap: true })));
    await untilLeader();
    await managers.world.advance(3_000);
    expect(await levels()).toEqual([level, level, level]);
    await replace(1, OLDER);
    expect(await levels()).toEqual([level, level, level]);
  });

  test("keep the level of a snapshot file that they are restored from", async () => {
    await found("restore", { initialFeatureLevel: 5 }, { initialFeatureLevel: 5 });
    await levels();
    const { world, replicas } = managers;
    await world.advance(1_000);
    await managers.stopAll();
    const env = world.env(replicaName(1));
    const own = replicas[0]!;
    const owner = { clusterId: CLUSTER_ID, clusterEpoch: 2, nodeId: nodeId(1) };
    const config = managerConfig({ ...owner, clusterEpoch: 1, dataFolder: `/data/${replicaName(1)}`, replicas });
    const { parts } = await world.run(readStoppedReplica(env, config, false));
    await world.run(writeSnapshotFile(env.disk, "/backup.snap", parts));
    const file = await world.run(readSnapshotFile(env.disk, "/backup.snap"));
    const voters = [{ id: own.nodeId, address: own.raftAddress, service: own.apiAddress }];
    await world.run(restoreDataFolder({ disk: env.disk, file, folder: "/new", owner, voters }));
    await managers.start(1, { dataFolder: "/new", clusterEpoch: 2, replicas: [own] });
    await world.runUntil(() => managers.manager(1).state.clusterEpoch === 2, 10_000, "the new epoch");
    expect(await levels()).toEqual([5]);
  });

  test("keep their level when the keeper of a chart starts, which names the command", async () => {
    const lower = { initialFeatureLevel: LEVEL_OF.addressPools - 1 };
    await found("keeper", lower, lower, lower);
    const before = await levels();
    const client = new ObjectClient({
      env: managers.world.env("keeper"),
      endpoints: managers.apiAddresses,
      timeoutMs: 5_000,
    });
    await expect(managers.world.run(prepareSite(client, ["203.0.113.0/28"]))).rejects.toThrow("ananta cluster upgrade");
    client.close();
    expect(await levels()).toEqual(before);
  });
});

describe("a site", () => {
  let site: WholeSite;
  afterEach(() => site.stop());

  const state = () => site.managers.manager(1).state;

  test("that is new gives a backend more than 1,024 outbound ports", async () => {
    site = await WholeSite.start({ name: "many ports", hosts: [[DIP]], muxes: 1, managers: 1 }, ...WEB);
    const destinations = [destination(site.servers[0]!.address, SERVER_PORT)];
    const plan = { sources: [site.backend(1)], destinations, requestIntervalMs: 60_000 };
    const flows = site.flows({ direction: "outbound", flows: 1_500, ...plan });
    await site.untilOpen(flows, 1_500);
    expect(flows.statistics()).toMatchObject({ open: 1_500, brokenCount: 0 });
  });

  test("that is new serves its VIP through a MUX that the leader has declared lost", async () => {
    site = await WholeSite.start({ name: "lost MUX", hosts: [[DIP]], muxes: 2, managers: 1 }, ...WEB);
    site.world.links.setOneWay("mux-1", "manager-1", { delayMs: [60_000, 60_000] });
    await site.world.runUntil(
      () =>
        state()
          .muxes()
          .some((mux) => mux.state === "lost"),
      10_000,
      "a lost MUX",
    );
    site.killMux(2);
    await site.advance(5_000);
    const flows = site.flows({ flows: 10, destinations: [destination(VIP, 80)] });
    await site.untilOpen(flows, 10);
    expect(flows.statistics()).toMatchObject({ open: 10, brokenCount: 0 });
    site.world.links.clearSpecial();
  });

  test.each(["MUX", "host"])("at level 5 refuses a %s at the other's address until the upgrade", async (second) => {
    const hosts = [[{ dip: DIP, locator: "10.255.0.2" }]];
    const options = { name: `shared ${second}`, hosts, muxes: 2, managers: 1, hostsAtStart: 0, featureLevel: 5 };
    site = await WholeSite.start(options, poolObject("web", []));
    if (second === "MUX") await site.stopMux(2);
    await site.startHost(1);
    await site.advance(1_000);
    if (second === "MUX") await site.startMux(2);
    await site.advance(10_000);
    expect(logged(site.world)).toContain(
      "address 10.255.0.2 for both a MUX and a DIP needs feature level 6, and the cluster is at level 5; raise it with: ananta cluster upgrade",
    );
    expect(state().featureLevel).toBe(5);
    expect(await ananta(site, site.clients[0]!, "cluster upgrade")).toMatchObject({ code: 0 });
    const haveJoined = (): boolean =>
      state().hosts().length === 1 &&
      state()
        .muxes()
        .filter((mux) => mux.state === "live").length === 2;
    await site.world.runUntil(haveJoined, 60_000, "both processes");
  });
});
