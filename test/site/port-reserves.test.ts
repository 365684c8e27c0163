/**
 * Connections that do not wait for the Managers, and two backends that share a VIP, in a whole site on virtual time.
 */
import { expect, it } from "vitest";
import { SERVER_PORT } from "../../sandbox/site.js";
import type { FlowPlan } from "../../sandbox/flow-generator.js";
import { SNAT_ALLOCATE, SNAT_REGISTER } from "../../manager/api/methods.js";
import { Call } from "./call.js";
import { destination, poolObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const [FIRST, SECOND] = ["10.0.1.1", "10.0.2.1"];

const pool = (members: readonly string[]) => poolObject("web", members, { maxMembers: 32 });

/** Two hosts with a backend each. The VIP has no limit. */
async function siteWith(name: string, members: readonly string[], hostsAtStart = 2): Promise<WholeSite> {
  const site = await WholeSite.start({ name, hosts: [[FIRST], [SECOND]], muxes: 2, hostsAtStart }, pool(members));
  await site.apply(vipObject("web", VIP, { outbound: { pools: ["web"] } }));
  await site.world.runUntil(() => site.nextHops(VIP) === 2, 5_000, "the routes");
  return site;
}

const server = (site: WholeSite) => destination(site.servers[0]!.address, SERVER_PORT);
const waited = (site: WholeSite, host: number): number => site.agents[host - 1]!.status().snatWaited;

const flowsFrom = (site: WholeSite, host: number, plan: Partial<FlowPlan> & Pick<FlowPlan, "flows">) =>
  site.flows({ direction: "outbound", sources: [site.backend(host)], destinations: [server(site)], ...plan });

it.each([
  ["its agent starts", [FIRST, SECOND], 1, (site: WholeSite) => site.startHost(2)],
  ["it joins the pool", [FIRST], 2, (site: WholeSite) => site.apply(pool([FIRST, SECOND]))],
])("a backend has ports as soon as it has a VIP when %s", async (name, members, hosts, appear) => {
  const site = await siteWith(name, members, hosts);
  const sizes = new Set<number>();
  site.world.clock.afterEvent = () => {
    const items = site.agents[1]?.dataplane.tables.items() ?? [];
    if (sizes.size === 0 && [...items].some(({ kind }) => kind === "outbound"))
      sizes.add(site.agents[1]!.status().rangesInForce);
  };
  await appear(site);
  await site.world.runUntil(() => sizes.size > 0, 5_000, "its VIP");
  site.world.clock.afterEvent = null;
  expect([...sizes]).toEqual([2 * 1_024]);
  const call = new Call(site, site.backend(2), server(site));
  await site.world.runUntil(() => call.end !== null, 1_000, "its first connection");
  expect([call.end, waited(site, 2)]).toEqual(["closed", 0]);
  await site.stop();
});

it("a burst of 5,000 lasting connections/s after a long rest does not wait, though the leader dies", async () => {
  const site = await siteWith("burst", [FIRST, SECOND]);
  await site.advance(130_000); // longer than ranges beyond the reserve stay
  const leader = site.managers.leader()!;
  site.managers.kill(leader);
  const burst = flowsFrom(site, 1, {
    flows: 10_000,
    opensPerSecond: 5_000,
    openingMax: 10_000,
    requestIntervalMs: 60_000,
  });
  await site.advance(2_100);
  expect(burst.statistics()).toMatchObject({ answeredOnce: 10_000, brokenCount: 0 });
  expect(waited(site, 1)).toBe(0);
  await site.managers.restart(leader);
  await site.stop();
});

const IDLE = Array.from({ length: 27 }, (_, at) => `10.0.9.${at + 1}`);

/**
 * Each gets less than a fair share. They leave 9,216 ports, so that few connections use all. The last 4,032 of those
 * are for backends that have few.
 */
async function takePortsForIdleDips({ managers }: WholeSite): Promise<void> {
  const [host, bootId] = ["idle", "1".repeat(32)];
  let sequence = 0;
  const origin = () => ({ session: bootId, sequence: ++sequence });
  const dips = IDLE.map((address) => ({ address }));
  const incarnation =
    (await managers.call(1, SNAT_REGISTER, { origin: origin(), host, bootId, dips })).incarnation ?? 0;
  for (const dip of IDLE)
    await managers.call(1, SNAT_ALLOCATE, { origin: origin(), host, incarnation, dip, protocol: 6, ports: 2_048 });
}

it("after a greedy backend, a second one connects at once, and has its fair share within two minutes", async () => {
  const site = await siteWith("greedy", [FIRST, ...IDLE]);
  await takePortsForIdleDips(site);
  const owned = (address: string): number =>
    site.managers
      .manager(site.managers.leader() ?? 1)
      .state.snatBlocks({ protocol: 6 })
      .reduce(
        (sum, { dip, state, count }) => (dip.address === address && state === "owned" ? sum + 8 * count : sum),
        0,
      );
  const churn = { opensMax: null, opensPerSecond: 120, lifetimeMs: 40_000, requestIntervalMs: 56_000 };
  const greedy = flowsFrom(site, 1, { ...churn, flows: 6_000 });
  await site.advance(45_000);
  expect(owned(FIRST)).toBe(5_184);
  expect(waited(site, 1), "it wants more").toBeGreaterThan(0);

  await site.apply(pool([FIRST, SECOND, ...IDLE]));
  const sinceMs = site.nowMs;
  await site.untilOpen(flowsFrom(site, 2, { flows: 1_500, opensPerSecond: 500, requestIntervalMs: 60_000 }), 1_500);
  expect(waited(site, 2)).toBe(0);
  flowsFrom(site, 2, { flows: 1_000, opensMax: null, opensPerSecond: 40, requestIntervalMs: 60_000 });
  while (owned(SECOND) < 2_592 && site.nowMs - sinceMs < 120_000) await site.advance(1_000);
  expect([owned(FIRST), owned(SECOND)]).toEqual([2_592, 2_592]);
  const cut = greedy.statistics().broken.filter(({ saw }) => saw !== null);
  expect(cut, "no open connection is cut").toEqual([]);
  await site.stop();
});
