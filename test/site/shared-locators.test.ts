/** Whole sites whose backends are reached at their host's address, as pods are at their node's. */
import { afterEach, describe, expect, it } from "vitest";
import { IdentityServer } from "../../sandbox/endpoints/identity-server.js";
import type { FlowGenerator } from "../../sandbox/flow-generator.js";
import { BACKEND_PORT, SERVER_PORT } from "../../sandbox/site.js";
import type { FiveTuple } from "../../lib/packet/five-tuple.js";
import { operator } from "../../manager/api/methods.js";
import { address, destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const [ALONE, A, B, C] = ["10.244.1.1", "10.244.2.1", "10.244.2.2", "10.244.2.3"] as const;
const PODS = [ALONE, A, B, C];
const HEALTH_CHECK = {
  protocol: "tcp",
  port: BACKEND_PORT,
  intervalSeconds: 1,
  timeoutSeconds: 1,
  healthyThreshold: 1,
  unhealthyThreshold: 2,
};
const RULES = { rules: [ruleObject(`tcp_udp/80 -> web:${BACKEND_PORT}`)] };

type Spec = NonNullable<Parameters<typeof poolObject>[2]>;
const web = (dips: readonly string[], spec: Spec = {}) => poolObject("web", dips, spec);
/** A node is a DIP itself, and the locator of its pods. */
const node = (locator: string, ...pods: readonly string[]) => [locator, ...pods].map((dip) => ({ dip, locator }));

let site: WholeSite;
afterEach(async () => {
  await site.stop();
});

async function start(name: string, ...objects: readonly ReturnType<typeof web>[]): Promise<void> {
  const hosts = [node("10.0.0.1", ALONE, "fd00:1::1"), node("10.0.0.2", A, B, C, "fd00:2::1", "fd00:2::2")];
  const options = { name: `shared locators: ${name}`, hosts, muxes: 3 };
  site = await WholeSite.start(options, ...objects);
}
const startWeb = (name: string, pool = web(PODS)) => start(name, pool, vipObject("web", VIP, RULES));

async function open(count: number, plan: Partial<Parameters<WholeSite["flows"]>[0]> = {}): Promise<FlowGenerator> {
  const flows = site.flows({ flows: count, opensPerSecond: 2_000, destinations: [destination(VIP, 80)], ...plan });
  await site.untilOpen(flows, count);
  return flows;
}

const reached = (flows: FlowGenerator): readonly string[] => [...flows.statistics().spread.keys()].sort();

/** Percentage of 2,000 new connections that each of `PODS` gets. */
async function shares(): Promise<readonly number[]> {
  const { spread } = (await open(2_000, { requestIntervalMs: 600_000 })).statistics();
  return PODS.map((dip) => (spread.get(address(dip)) ?? 0) / 20);
}

/** Allows 5 points, more than four standard deviations. */
const about = (...percentages: readonly number[]): unknown[] =>
  percentages.map((one): unknown => expect.closeTo(one, -1));

async function expectUnbroken(flows: FlowGenerator): Promise<void> {
  const { answers, opened } = flows.statistics();
  await site.advance(6_000);
  expect(flows.statistics()).toMatchObject({ open: opened, broken: [] });
  expect(flows.statistics().longestStallMs, "all get answers").toBeLessThan(4_000);
  expect(flows.statistics().answers).toBeGreaterThan(answers + opened);
}

describe("one pod on one node and three on another", () => {
  it("get a quarter of the connections each, or what their weights say", async () => {
    await startWeb("shares");
    expect(await shares()).toEqual(about(25, 25, 25, 25));
    await site.apply(web([], { members: PODS.map((dip, at) => ({ dip, weight: at + 1 })) }));
    expect(await shares()).toEqual(about(10, 20, 30, 40));
    expect([site.muxDrops(), site.hostDrops()]).toEqual([{}, {}]);
  });

  it("get the flows that the Managers and the MUXes name for them", async () => {
    await startWeb("explain");
    await open(12);
    const flows: { readonly tuple: FiveTuple; readonly dip: string | null }[] = [];
    for (const { dataplane } of site.agents)
      dataplane.flows.list(0, 100, site.nowMs, (found) => {
        flows.push(...found.map(({ tuple, dipId }) => ({ tuple, dip: dataplane.addressOf(dipId) })));
      });
    expect(flows).toHaveLength(12);
    for (const { tuple, dip } of flows) {
      const answer = await site.managers.call(1, operator.explainFlow, { flow: tuple });
      expect([answer.dip, ...(answer.muxes ?? []).map((mux) => mux.dip)]).toEqual([dip, dip, dip, dip]);
    }
  });

  it("keep their connections as backups, while they drain and after they have left, and get no new ones", async () => {
    await startWeb("resting");
    const old = await open(200);
    await site.apply(web([], { members: [{ dip: ALONE }, { dip: A, role: "backup" }, { dip: B }, { dip: C }] }));
    expect(reached(await open(100))).toEqual([ALONE, B, C]);
    await site.apply(web([], { members: [{ dip: ALONE }, { dip: B, weight: 0 }, { dip: C }] }));
    expect(reached(await open(100))).toEqual([ALONE, C]);
    await site.apply(web([ALONE]));
    site.killMux(1);
    await expectUnbroken(old);
    expect(reached(old)).toEqual(PODS);
  });

  it("lose only the connections of the one whose drain is over", async () => {
    await startWeb("drain", web([ALONE, A, B], { drainTimeoutSeconds: 2 }));
    const before = await open(100);
    // These begin while hosts and MUXes have different tables.
    site.world.cut("mux-1", "manager-1");
    site.world.cut("mux-1", "manager-2");
    site.world.cut("mux-1", "manager-3");
    const meanwhile = site.flows({ flows: 600, opensPerSecond: 300, destinations: [destination(VIP, 80)] });
    site.world.clock.schedule(1_200, () => site.world.heal());
    await site.apply(web(PODS, { drainTimeoutSeconds: 2 }));
    await site.untilOpen(meanwhile, 600);
    await site.advance(6_000);
    await site.apply(web([ALONE, B, C], { drainTimeoutSeconds: 2 }));
    await site.advance(8_000);
    for (const flows of [before, meanwhile])
      expect([...new Set(flows.statistics().broken.map(({ dip }) => dip))]).toEqual([A]);
  });

  it.each(["with", "without"])("get no new connections while they fail their checks, %s Managers", async (kind) => {
    await startWeb(`probes ${kind}`, web(PODS, { probe: HEALTH_CHECK }));
    await site.advance(3_000);
    if (kind === "without") for (const { nodeId } of site.managers.replicas) site.managers.kill(nodeId);
    site.backend(2, 2).unlisten(BACKEND_PORT);
    await site.advance(6_000);
    expect(reached(await open(200))).toEqual([ALONE, B, C]);
    site.backend(2, 2).listen(BACKEND_PORT, new IdentityServer());
    await site.advance(7_000);
    expect(reached(await open(200))).toEqual(PODS);
  });

  it("keep all connections when the pool changes, a MUX dies and an agent restarts", async () => {
    await startWeb("second chance", web([ALONE, A]));
    const generations = [await open(80)];
    for (const dips of [[B, C], [ALONE, B], [C]] as readonly (readonly string[])[]) {
      await site.apply(web([], { members: PODS.map((dip) => ({ dip, weight: dips.includes(dip) ? 1 : 0 })) }));
      generations.push(await open(80));
    }
    site.killMux(2);
    await site.advance(3_000);
    await site.restartAgent(2);
    for (const flows of generations) await expectUnbroken(flows);
    expect(site.agents.map(({ dataplane }) => dataplane.secondChance().found)).not.toEqual([0, 0]);
  });

  it("may have IPv6 addresses", async () => {
    const pods = ["fd00:1::1", "fd00:2::1", "fd00:2::2"];
    await start("IPv6", web(pods), vipObject("web", "2001:db8:f::10", RULES));
    const flows = await open(100, { sources: site.clientsIpv6, destinations: [destination("2001:db8:f::10", 80)] });
    expect(reached(flows)).toEqual(pods);
  });

  it("call the outside with their own ports, and each other by FastPath", async () => {
    const outbound = vipObject("out", "203.0.113.20", { outbound: { pools: ["web"] } });
    await start("outbound", web(PODS), vipObject("web", VIP, RULES), outbound);
    const sources = [site.backend(1, 2), ...[2, 3, 4].map((n) => site.backend(2, n))];
    const outside = site.servers.map((server) => destination(server.address, SERVER_PORT));
    await expectUnbroken(await open(40, { direction: "outbound", sources, destinations: outside }));
    await expectUnbroken(await open(40, { direction: "outbound", sources }));
    const counts = site.agents.map(({ dataplane }) => dataplane.fastpath());
    const sum = (name: "sent" | "received"): number => counts.reduce((total, one) => total + one[name], 0);
    expect(sum("sent")).toBeGreaterThan(40);
    expect(sum("received") / sum("sent"), "some may be on their way").toBeGreaterThan(0.9);
  });
});
