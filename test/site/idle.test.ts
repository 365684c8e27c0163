/** Work that an idle site does without any traffic, and how fast it still notices faults. */
import { afterEach, describe, expect, it, vi } from "vitest";
import type { Method } from "../../lib/runtime/env.js";
import { methodOf } from "../../lib/rpc/method.js";
import { CLUSTER_RAISE_FEATURE_LEVEL, CLUSTER_TRANSFER_LEADERSHIP } from "../../manager/api/methods.js";
import { ananta } from "../../proto/gen/wire.js";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { CLUSTER_ID, replicaName } from "./virtual-managers.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite, type WholeSiteOptions } from "./whole-site.js";

const FOLLOW: Method<ananta.v1.MuxToManager.$Properties, ananta.v1.ManagerToMux> = methodOf(
  ananta.v1.MuxService,
  "follow",
  ananta.v1,
);
const VIP = "203.0.113.10";
const HOSTS = [["10.0.1.1"], ["10.0.2.1"], ["10.0.3.1"]];
const POOL = poolObject("web", HOSTS.flat());
const WEB = vipObject("web", VIP, { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)] });
/** Agents hear of a new leader within 3 s and register with it within 5 s. It is idle 3 s after that. */
const SETTLE_MS = 12_000;
/** Moments within the 400 ms between two heartbeats of an idle leader. */
const PHASES_MS = [10, 110, 210, 390];

let site: WholeSite;
afterEach(() => site.stop());

async function start(options: Partial<WholeSiteOptions> = {}, pool = POOL): Promise<void> {
  const name = expect.getState().currentTestName ?? "";
  site = await WholeSite.start({ name, hosts: HOSTS, muxes: 3, ...options }, pool, WEB);
  await site.advance(SETTLE_MS);
}

const idleManagers = (): boolean[] => site.managers.running.map((manager) => manager.isIdle());
const leader = () => site.managers.manager(site.managers.leader()!);
const terms = (): number[] => site.managers.running.map((manager) => manager.raftStatus().term);

/** Returns how often the first MUX, the first agent and the leader do their periodic work in 10 s. */
async function rates() {
  const spies = {
    muxTicks: vi.spyOn(site.muxes[0]!.dataplane, "tick"),
    agentTicks: vi.spyOn(site.agents[0]!.dataplane, "tick"),
    leaderChecks: vi.spyOn(leader().pipeline.muxPool, "check"),
    renewals: vi.spyOn(leader().pipeline.muxPool, "report"),
  };
  await site.advance(10_000);
  const counts = Object.fromEntries(Object.entries(spies).map(([name, spy]) => [name, spy.mock.calls.length]));
  for (const spy of Object.values(spies)) spy.mockRestore();
  return counts;
}

const IDLE_RATES = { muxTicks: 50, agentTicks: 25, leaderChecks: 25, renewals: 3 * 25 };

/** Stops the leader, and returns the time in ms until another one serves. */
async function replaceLeader(): Promise<number> {
  const [former, fromMs] = [site.managers.leader()!, site.nowMs];
  site.world.pause(replicaName(former));
  await site.world.runUntil(() => site.managers.leader() !== former, 2_000, "another leader");
  const tookMs = site.nowMs - fromMs;
  site.world.resume(replicaName(former));
  return tookMs;
}

const advanceToPhase = (phaseMs: number): Promise<void> => site.advance(400 - (site.nowMs % 400) + phaseMs);

describe("an idle site", () => {
  it.each([1, 3, 5])("with %i Managers wakes seldom, and keeps its leader, streams and leases", async (managers) => {
    await start({ managers });
    const facts = () => [terms(), site.muxes.map((mux) => mux.status().switches)];
    const [before, probesBefore] = [facts(), site.agents[0]!.dataplane.hostProbes().answered];
    expect(await rates()).toEqual(IDLE_RATES);
    expect(site.agents[0]!.dataplane.hostProbes().answered - probesBefore).toBeGreaterThan(100);
    for (let step = 0; step < 100; step++) {
      await site.advance(70);
      for (const mux of site.muxes) expect(mux.status().leaseLeftMs).toBeGreaterThan(1_000);
      expect(idleManagers()).not.toContain(false);
    }
    expect(facts()).toEqual(before);
  });

  it("is busy with the first write or packet, and idle again later", async () => {
    await start();
    await site.apply(poolObject("other", ["10.0.1.1"]));
    expect(idleManagers()).toEqual([false, false, false]);
    const flows = site.flows({ flows: 30, destinations: [destination(VIP, 80)], requestIntervalMs: 300 });
    await site.untilOpen(flows, 30);
    const { muxTicks, agentTicks } = await rates();
    expect(muxTicks).toBe(100);
    expect(agentTicks).toBeGreaterThanOrEqual(500);
    site.remove(flows);
    await site.advance(SETTLE_MS);
    expect(await rates()).toEqual(IDLE_RATES);
  });

  it("probes the health of members on time", async () => {
    const probe = { protocol: "tcp", intervalSeconds: 1, timeoutSeconds: 1 };
    await start({}, poolObject("web", HOSTS.flat(), { probe }));
    const healthChecks = (): number => site.agents[0]!.status().healthChecks;
    const times: number[] = [];
    for (let count = 0; count < 6; count++) {
      const before = healthChecks();
      await site.world.runUntil(() => healthChecks() > before, 2_000);
      times.push(site.nowMs);
    }
    expect(times.slice(1).map((atMs, at) => Math.round(atMs - times[at]!))).toEqual(Array(5).fill(1_000));
  });

  it("hands over the leadership at any moment of a pause", async () => {
    await start();
    for (const phaseMs of PHASES_MS) {
      await advanceToPhase(phaseMs);
      const former = site.managers.leader()!;
      expect((await site.managers.call(former, CLUSTER_TRANSFER_LEADERSHIP, {})).leader).not.toBe(former);
      await site.advance(SETTLE_MS);
    }
  });
});

describe("an idle leader", () => {
  it("that hangs is replaced within 700 ms, and no MUX loses its lease", async () => {
    await start();
    for (const phaseMs of PHASES_MS) {
      await advanceToPhase(phaseMs);
      expect(idleManagers()).toEqual([true, true, true]);
      expect(await replaceLeader()).toBeLessThan(700);
      for (let step = 0; step < 100; step++) {
        await site.advance(SETTLE_MS / 100);
        expect(site.muxes.map((mux) => mux.status().lease)).toEqual(["held", "held", "held"]);
      }
    }
  });

  it("that is killed is replaced at once", async () => {
    await start();
    await advanceToPhase(10);
    site.managers.kill(site.managers.leader()!);
    await site.world.runUntil(() => site.managers.leader() !== null, 100, "another leader");
  });

  it("that is cut off steps down", async () => {
    await start();
    const former = leader();
    for (const { raftStatus } of site.managers.running)
      if (raftStatus().role !== "leader")
        site.world.cut(replicaName(former.raftStatus().id), replicaName(raftStatus().id));
    await site.world.runUntil(() => former.raftStatus().role !== "leader", 700, "its retreat");
    site.world.heal();
    await site.advance(SETTLE_MS);
    expect(idleManagers()).toEqual([true, true, true]);
  });

  it("does not pause while a follower is silent", async () => {
    await start();
    const follower = replicaName((site.managers.leader()! % 3) + 1);
    const before = terms();
    site.world.pause(follower);
    await site.advance(SETTLE_MS);
    expect(leader().isIdle()).toBe(false);
    site.world.resume(follower);
    await site.advance(SETTLE_MS);
    expect([idleManagers(), terms()]).toEqual([[true, true, true], before]);
  });

  it("does not pause while the lease of a fenced pool depends on it", async () => {
    await start({}, poolObject("web", HOSTS.flat(), { singleActive: "fenced" }));
    for (const host of [1, 2, 3]) site.world.pause(`host-${host}`); // no lease is asked for
    await site.advance(SETTLE_MS);
    expect(leader().isIdle()).toBe(false);
    for (const host of [1, 2, 3]) site.world.resume(`host-${host}`);
    await site.advance(SETTLE_MS);
    expect(await rates()).toMatchObject({ leaderChecks: 100, renewals: 3 * 50 });
    expect(await replaceLeader()).toBeLessThan(300);
  });

  it("does not pause below feature level 9, at which replicas may not understand it", async () => {
    await start({ featureLevel: 8 });
    expect(await rates()).toMatchObject({ leaderChecks: 100, renewals: 3 * 50 });
    expect(await replaceLeader()).toBeLessThan(300);
    await site.advance(1_000);
    await site.managers.call(site.managers.leader()!, CLUSTER_RAISE_FEATURE_LEVEL, { featureLevel: 9 });
    await site.advance(SETTLE_MS);
    expect(await rates()).toEqual(IDLE_RATES);
  });

  it("sends a heartbeat every 100 ms while a MUX of an earlier release follows it", async () => {
    await start();
    const env = site.world.env("old-mux");
    const channel = env.network.connect(leader().address);
    const stream = channel.open(FOLLOW);
    const beats: ananta.v1.MuxBeat[] = [];
    stream.listen({ message: ({ beat }) => void beats.push(...(beat ? [beat] : [])), closed: () => undefined });
    const identity = { clusterId: CLUSTER_ID, clusterEpoch: 1, node: "old-mux", bootId: "0".repeat(32) };
    stream.send({ hello: { identity, address: "10.9.9.9", capacity: { rules: 1, snatRanges: 1 } } });
    await site.advance(10_000);
    expect(beats.map(({ pauseMs }) => pauseMs)).toEqual(Array(100).fill(0));
    stream.end();
    channel.close();
    await site.advance(1_000);
    expect(await rates()).toEqual(IDLE_RATES);
  });
});

describe.each(PHASES_MS)("a host that dies %i ms after a heartbeat of an idle leader", (phaseMs) => {
  const isAvoided = (): boolean =>
    site.liveMuxes.every((mux) =>
      [...mux.dataplane.tables.items()].some((item) => item.kind === "pool" && item.members.some(({ state }) => state)),
    );

  it.each([
    { what: "alone", withLeader: false },
    { what: "with the leader and a MUX", withLeader: true },
  ])("$what is avoided within 900 ms", async ({ withLeader }) => {
    await start();
    await advanceToPhase(phaseMs);
    const former = replicaName(site.managers.leader()!);
    site.killHost(3);
    if (withLeader) {
      site.world.pause(former);
      site.killMux(3);
    }
    await site.world.runUntil(isAvoided, 900, "other hosts");
    site.world.resume(former);
    await site.advance(1_000);
  });
});
