/**
 * Hosts that die, hang, lose packets, or are cut off from the Managers only. MUXes detect dead hosts by probes through
 * the tunnel, and new connections use other hosts within 2 s. Nothing else may take a host out.
 */
import { afterEach, describe, expect, it } from "vitest";
import type { ApiObject } from "../../sandbox/control/manager-api.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import {
  CLUSTER_RAISE_FEATURE_LEVEL,
  OPERATOR_DRAIN_HOST,
  OPERATOR_GET,
  OPERATOR_UNDRAIN_HOST,
} from "../../manager/api/methods.js";
import type { MuxTables } from "../../mux/dataplane/tables.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite, type WholeSiteOptions } from "./whole-site.js";

const VIP = "203.0.113.10";
const HOSTS = [["10.0.1.1"], ["10.0.2.1"], ["10.0.3.1"]];
const DIPS = HOSTS.flat();
const HEALTH_CHECK = {
  protocol: "tcp",
  intervalSeconds: 1,
  timeoutSeconds: 1,
  healthyThreshold: 1,
  unhealthyThreshold: 2,
};
const checked = poolObject("web", DIPS, { probe: HEALTH_CHECK });
const plain = poolObject("web", DIPS);
const outbound = { pools: ["web"], maxPorts: 1_024 };
const webVip = vipObject("web", VIP, { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)], outbound });

let site: WholeSite | null = null;
afterEach(async () => {
  site?.world.heal();
  site?.world.links.clearSpecial();
  await site?.stop();
  site = null;
});

async function start(name: string, pool: ApiObject, options: Partial<WholeSiteOptions> = {}): Promise<WholeSite> {
  site = await WholeSite.start({ name: `dead host: ${name}`, hosts: HOSTS, muxes: 4, ...options }, pool, webVip);
  await site.advance(3_000);
  return site;
}

/** DIPs that get new connections according to all live MUXes; "differs" while the MUXes disagree. */
function serving(of: WholeSite): readonly string[] | "differs" {
  const { state } = of.managers.manager(of.managers.leader() ?? 1);
  const views = of.liveMuxes.map((mux) => {
    const tables = mux.dataplane.tables as MuxTables;
    return [...tables.items()]
      .flatMap((item) => (item.kind === "pool" ? item.members.map(({ dipId }) => ({ ...item, dipId })) : []))
      .filter(({ poolId, dipId }) => tables.pools.takesFlows(poolId, tables.members.find(poolId, dipId)))
      .map(({ dipId }) => state.dip(dipId)?.address ?? "")
      .sort();
  });
  return views.every((view) => view.join() === views[0]?.join()) ? (views[0] ?? []) : "differs";
}

const without = (...hosts: readonly number[]): readonly string[] => DIPS.filter((_, at) => !hosts.includes(at + 1));

/** Returns the time in ms until only these DIPs get new connections. */
async function untilServing(of: WholeSite, dips: readonly string[], timeoutMs: number): Promise<number> {
  const fromMs = of.nowMs;
  await of.world.runUntil(() => serving(of).toString() === dips.toString(), timeoutMs, `only ${dips.join()} to serve`);
  return of.nowMs - fromMs;
}

async function member(of: WholeSite, dip: string) {
  const ref = { kind: "BackendPool", name: "web" };
  const { object } = await of.managers.call(of.managers.leader() ?? 0, OPERATOR_GET, { ref });
  return object?.status?.members?.find((one) => one.dip === dip);
}

describe("a host that dies", () => {
  it.each([
    { name: "its machine is off", pool: plain },
    { name: "its members have a probe", pool: checked },
  ])("gets no new connections after 1 s, and keeps its ports ($name)", async ({ name, pool }) => {
    const here = await start(name, pool);
    const { state } = here.managers.manager(here.managers.leader() ?? 1);
    const owned = (): number => state.snatBlocks({ dip: state.dipAt("default", DIPS[2] as never)!.dipId }).length;
    const before = owned();
    here.killHost(3);
    expect(await untilServing(here, without(3), 2_000)).toBeLessThanOrEqual(1_100);
    const flows = here.flows({ flows: 200, destinations: [destination(VIP, 80)] });
    await here.untilOpen(flows, 200);
    expect(flows.statistics().longestStallMs).toBeLessThan(500);
    expect(await member(here, DIPS[2]!)).toMatchObject({
      health: "silent",
      reason: expect.stringMatching(/^host does not answer since \d\d:\d\d:\d\d$/) as string,
    });
    await here.advance(60_000);
    expect([owned(), serving(here)]).toEqual([before, without(3)]);
    here.remove(flows);
    here.world.restart("host-3");
    await here.startHost(3);
    await untilServing(here, DIPS, 10_000);
    expect(await member(here, DIPS[2]!)).toMatchObject({ health: "up", reason: "" });
  });

  it("is detected by the only MUX that is left, and by two MUXes when a third dies with it", async () => {
    const here = await start("with a MUX", plain, { muxes: 2, featureLevel: 1 });
    here.killMux(2);
    here.killHost(1);
    expect(await untilServing(here, without(1), 2_500)).toBeLessThanOrEqual(2_000);
    await here.advance(5_000);
    here.killHost(2);
    await here.advance(2_000);
    expect(serving(here), "level 1 takes out no more than 30 % without a probe").toEqual(without(1));
    await here.managers.call(here.managers.leader() ?? 0, CLUSTER_RAISE_FEATURE_LEVEL, { featureLevel: 2 });
    await untilServing(here, without(1, 2), 2_000);
  });

  it.each([
    { what: "all MUXes", level: 1, withManagers: false },
    { what: "all MUXes and Managers", level: 2, withManagers: true },
  ])("is taken out when $what start only after its death", async ({ what, level, withManagers }) => {
    const here = await start(`dead before ${what}`, plain, { muxes: 2, featureLevel: level });
    const { managers, world } = here;
    here.killHost(3);
    for (const mux of [1, 2]) here.killMux(mux);
    if (withManagers) {
      for (const { nodeId } of managers.replicas) managers.kill(nodeId);
      await Promise.all(managers.replicas.map(({ nodeId }) => managers.restart(nodeId)));
    }
    await here.advance(5_000);
    for (const mux of [1, 2]) await here.restartMux(mux);
    await world.runUntil(() => here.muxes.every((mux) => mux.status().membership === "announcing"), 20_000, "MUXes");
    expect(await untilServing(here, without(3), 10_000)).toBeLessThanOrEqual(4_000);
    await here.advance(20_000);
    expect(serving(here)).toEqual(without(3));
    world.restart("host-3");
    await here.startHost(3);
    await untilServing(here, DIPS, 10_000);
  });

  it("is taken out at feature level 1 even if it is the second of three, if its members have a health check", async () => {
    const here = await start("two of three", checked, { featureLevel: 1 });
    here.killHost(1);
    here.killHost(2);
    expect(await untilServing(here, without(1, 2), 2_000)).toBeLessThanOrEqual(1_200);
  });
});

describe("a host that an operator drains", () => {
  const drain = { host: "host-1", reason: "new kernel" };
  let sequence = 0;
  const origin = (): object => ({ origin: { session: "d7a1".padEnd(32, "0"), sequence: ++sequence } });

  it("gets no new connections, keeps open ones, reports their number, and may reboot", async () => {
    const here = await start("drain", plain, { featureLevel: 1 });
    const { managers } = here;
    const follower = ((managers.leader() ?? 0) % 3) + 1;
    const refusal = await managers.refusal(follower, OPERATOR_DRAIN_HOST, { ...origin(), ...drain });
    expect(refusal.message).toBe(
      "host drain: needs feature level 2, and the cluster is at level 1; raise it with: ananta cluster upgrade",
    );
    await managers.call(follower, CLUSTER_RAISE_FEATURE_LEVEL, { featureLevel: 2 });
    const flows = here.flows({ flows: 60, requestIntervalMs: 1_000, destinations: [destination(VIP, 80)] });
    await here.untilOpen(flows, 60);
    await here.advance(1_000);
    const open = here.backend(1).connectionCount;
    expect(open).toBeGreaterThan(5);
    for (const { nodeId } of managers.replicas) {
      const answer = await managers.call(nodeId, OPERATOR_DRAIN_HOST, { ...origin(), ...drain });
      expect(answer).toMatchObject({ inForce: true, connections: { answered: true, open } });
    }
    expect(serving(here)).toEqual(without(1));
    expect(await member(here, DIPS[0]!)).toMatchObject({
      health: "draining",
      reason: "host host-1 is drained: new kernel",
    });
    await here.advance(5_000);
    expect(flows.statistics()).toMatchObject({ open: 60, brokenCount: 0 });
    here.remove(flows);
    await here.stopHost(1);
    here.world.restart("host-1");
    await here.startHost(1);
    await here.advance(3_000);
    expect(serving(here)).toEqual(without(1));
    const back = await managers.call(follower, OPERATOR_UNDRAIN_HOST, { ...origin(), host: "host-1" });
    expect(back).toMatchObject({ changed: true, inForce: true });
    expect(serving(here)).toEqual(DIPS);
  });
});

describe("a host that is alive", () => {
  it("stays in service while its kernel answers for a hung agent, is taken out then, and returns", async () => {
    const here = await start("agent hangs", checked);
    here.world.pause("host-2");
    const tookMs = await untilServing(here, without(2), here.kernelAnswersMs + 2_000);
    expect(tookMs).toBeGreaterThan(here.kernelAnswersMs);
    expect(tookMs).toBeLessThanOrEqual(here.kernelAnswersMs + 1_100);
    here.world.resume("host-2");
    expect(await untilServing(here, DIPS, 3_000)).toBeLessThanOrEqual(2_000);
  });

  it("is taken out while its server is frozen, and returns soon after", async () => {
    const here = await start("hangs", checked);
    here.world.freeze("host-2");
    expect(await untilServing(here, without(2), 2_000)).toBeLessThanOrEqual(1_100);
    await here.advance(5_000);
    here.world.resume("host-2");
    expect(await untilServing(here, DIPS, 3_000)).toBeLessThanOrEqual(2_000);
  });

  it("stays in service during a stall of 1.5 s where all processes share one machine", async () => {
    const here = await start("shared machine", plain, { isBuiltIn: true });
    here.world.pause("host-2");
    await here.advance(1_500);
    expect(serving(here)).toEqual(DIPS);
    here.world.resume("host-2");
    await here.advance(5_000);
    expect(serving(here)).toEqual(DIPS);
    here.killHost(2);
    expect(await untilServing(here, without(2), 4_000)).toBeGreaterThan(2_000);
  });

  it("is taken out while its uplink loses every second packet", async () => {
    const here = await start("lossy", plain);
    const { links } = here.world;
    links.set("host-2", "fabric", { loss: 0.5 });
    for (const { nodeId } of here.managers.replicas)
      links.set("host-2", `manager-${nodeId}`, { streamLoss: 0.5, retransmitMs: 400 });
    expect(await untilServing(here, without(2), 5_000)).toBeLessThanOrEqual(3_000);
    await here.advance(20_000);
    expect(serving(here)).toEqual(without(2));
    links.clearSpecial();
    expect(await untilServing(here, DIPS, 5_000)).toBeLessThanOrEqual(4_000);
  });

  it("is taken out when only its data path is interrupted, although the Managers reach it", async () => {
    const here = await start("data path", plain);
    here.world.cut("host-2", "fabric");
    expect(await untilServing(here, without(2), 3_000)).toBeLessThanOrEqual(2_000);
    here.world.heal();
    expect(await untilServing(here, DIPS, 3_000)).toBeLessThanOrEqual(1_000);
  });

  it("is taken out within 2 s at whatever moment its data path is interrupted, one host after the other", async () => {
    const here = await start("data path in turn", plain, { muxes: 2 });
    for (let round = 0; round < 9; round++) {
      const host = (round % 3) + 1;
      here.world.cut(`host-${host}`, "fabric");
      expect(await untilServing(here, without(host), 5_000)).toBeLessThanOrEqual(2_000);
      here.world.heal();
      await untilServing(here, DIPS, 5_000);
      await here.advance(1_000 + 123 * round); // probes are sent every 200 ms, and reports every second
    }
  });

  it.each([
    { what: "its streams break", isLeaderLost: false, cut: "both" },
    { what: "its streams break, and only packets to it are lost", isLeaderLost: false, cut: "one-way" },
    { what: "the leader is lost", isLeaderLost: true, cut: "both" },
  ] as const)("stays out while its data path is interrupted and $what", async ({ what, isLeaderLost, cut }) => {
    const here = await start(`hello when ${what}`, plain);
    here.world.cut("fabric", "host-2", cut);
    await untilServing(here, without(2), 3_000);
    if (isLeaderLost) here.managers.kill(here.managers.leader() ?? 0);
    for (const { nodeId } of here.managers.replicas) here.world.breakConnections("host-2", `manager-${nodeId}`);
    const downMembers = (): readonly number[] =>
      here.liveMuxes.map(
        (mux) =>
          [...mux.dataplane.tables.items()]
            .flatMap((item) => (item.kind === "pool" ? item.members : []))
            .filter(({ state }) => state !== undefined).length,
      );
    for (let step = 0; step < 250; step++) {
      await here.advance(20);
      expect(downMembers()).toEqual([1, 1, 1, 1]);
    }
    here.world.heal();
    await untilServing(here, DIPS, 3_000);
  });

  it("stays in service when the Managers reach no host at all", async () => {
    const here = await start("no control", checked);
    for (const { nodeId } of here.managers.replicas)
      for (const host of [1, 2, 3]) here.world.cut(`manager-${nodeId}`, `host-${host}`);
    for (let second = 0; second < 60; second++) {
      await here.advance(1_000);
      expect(serving(here)).toEqual(DIPS);
    }
  });

  it("stays in service when no MUX reaches any host, because the fault is elsewhere", async () => {
    const here = await start("no data", plain);
    for (const host of [1, 2, 3]) here.world.cut("fabric", `host-${host}`);
    await here.advance(10_000);
    expect(serving(here)).toEqual(DIPS);
  });

  it("stays in service for 10 s while its agent restarts in order", async () => {
    const here = await start("restart", plain);
    await here.stopHost(1);
    await here.advance(8_000);
    expect(serving(here)).toEqual(DIPS);
    here.world.restart("host-1");
    await here.startHost(1);
    await here.advance(10_000);
    expect(serving(here)).toEqual(DIPS);
    await here.stopHost(1);
    expect(await untilServing(here, without(1), 15_000)).toBeGreaterThan(9_500);
  });

  it("stays in service with an agent that is too old to answer probes, for MUXes that have not known a newer one", async () => {
    const here = await start("old agent", plain);
    await here.stopHost(1);
    here.withoutProbes(1);
    here.world.restart("host-1");
    await here.startHost(1);
    await here.advance(15_000);
    const { state } = here.managers.manager(here.managers.leader() ?? 1);
    expect(state.hostByName("host-1")?.isExpired).toBe(false);
    for (const n of here.plan.muxes.keys()) {
      here.killMux(n + 1);
      await here.restartMux(n + 1);
    }
    await here.advance(15_000);
    expect(serving(here)).toEqual(DIPS);
    for (const { nodeId } of here.managers.replicas) here.world.cut(`manager-${nodeId}`, "host-1");
    await here.advance(30_000);
    expect(serving(here)).toEqual(DIPS);
  });
});
