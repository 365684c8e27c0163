/** Backends that leave a site, and clones that enter it, at the feature level of a new site. */
import { afterEach, describe, expect, it } from "vitest";
import { type Agent } from "../../agent/agent.js";
import { hostPlan, muxPlan } from "./virtual-site.js";
import { address, WholeSite } from "./whole-site.js";

const [STAYS, LEAVES] = ["10.0.1.1", "10.0.1.2"];
const pool = (...dips: string[]) => ({
  metadata: { name: "web" },
  backendPool: { members: dips.map((dip) => ({ dip })) },
});
const VIP = {
  metadata: { name: "web" },
  vip: { address: "203.0.113.10", outbound: { pools: ["web"], maxPorts: 1_024 } },
};

let site: WholeSite;
afterEach(() => site.stop());

async function start(name: string, managers = 5): Promise<void> {
  site = await WholeSite.start({ name, hosts: [[STAYS, LEAVES]], muxes: 2, managers }, pool(STAYS, LEAVES), VIP);
}

const leader = () => site.managers.manager(site.managers.leader()!);

/** DIPs that own ranges, or whose ranges are in quarantine. */
const holders = (): readonly string[] =>
  [...new Set([...leader().state.snatBlocks({})].map(({ dip }) => dip.address))].sort();

describe("the ports of a backend return by themselves", () => {
  it.each<[string, () => Promise<void> | void]>([
    [
      "its running agent drops it",
      () =>
        site.agents[0]!.setDips([
          {
            tenant: "default",
            address: address(STAYS),
            locator: address(STAYS),
            nic: site.plan.hosts[0]!.backends[0]!.nic,
          },
        ]),
    ],
    ["its agent starts without it", () => site.stopHost(1).then(() => site.startHost(1, 1))],
    ["it leaves its pool", () => site.apply(pool(STAYS))],
  ])("when %s", async (name, leave) => {
    await start(name, 1);
    expect(holders()).toEqual([STAYS, LEAVES]);
    const heldRanges = (): number => site.agents[0]!.status().heldRanges;
    const before = heldRanges();
    await leave();
    for (let seconds = 0; seconds < 70 && heldRanges() > before / 2; seconds++) await site.advance(1_000);
    await site.advance(1_000);
    expect(heldRanges()).toBe(before / 2);
    const owned = [...leader().state.snatBlocks({})].filter(({ state }) => state === "owned");
    expect(new Set(owned.map(({ dip }) => dip.address))).toEqual(new Set([STAYS]));
  });
});

describe("a clone gets the name only when the original is gone", () => {
  /** The original keeps its name, also under another leader, and the leader names the conflict. */
  async function expectRefused(keepsName: () => boolean, conflict: RegExp): Promise<void> {
    await site.advance(5_000);
    const first = site.managers.leader()!;
    site.managers.kill(first);
    await site.advance(8_000);
    expect(keepsName()).toBe(true);
    expect(leader().pipeline.names.conflicts()).toEqual([expect.stringMatching(conflict)]);
    await site.managers.restart(first);
  }

  async function cloneHost(): Promise<Agent> {
    const planned = { ...hostPlan(0, ["10.0.9.1"]), name: "host-1" };
    const clone = site.createAgent(site.world.env("clone"), planned, { failed: () => undefined });
    await site.world.run(clone.start());
    return clone;
  }

  const isOriginal = (): boolean => leader().state.hostByName("host-1")?.incarnation === 1;

  it("of a host that only the MUXes reach, and that then ends in order", async () => {
    await start("cloned host, cut off");
    for (const { nodeId } of site.managers.replicas) site.world.cut("host-1", `manager-${nodeId}`);
    await site.advance(12_000); // its connections break
    const clone = await cloneHost();
    await expectRefused(isOriginal, /^host host-1 runs, and a second process at 10.0.9.1 claims/);
    await site.stopHost(1);
    await site.world.runUntil(() => !isOriginal(), 6_000, "the clone's turn");
    await site.world.run(clone.stop());
  });

  it("of a host", async () => {
    await start("cloned host");
    const clone = await cloneHost();
    await expectRefused(isOriginal, /^host host-1 runs, and a second process at 10.0.9.1 claims/);
    await site.advance(6_000); // the original connects to the new leader
    for (const { nodeId } of site.managers.replicas)
      site.world.links.setOneWay("host-1", `manager-${nodeId}`, { delayMs: [2_000, 2_000] });
    await site.advance(8_000);
    site.world.links.clearSpecial();
    expect(isOriginal(), "a late original").toBe(true);
    site.killHost(1);
    await site.world.runUntil(() => !isOriginal(), 5_000, "the clone's turn");
    await site.advance(11_000);
    expect(leader().pipeline.names.conflicts()).toEqual([]);
    await site.world.run(clone.stop());
  });

  it("of a MUX", async () => {
    await start("cloned MUX");
    const clone = site.createMux(site.world.env("clone"), muxPlan(9), { name: "mux-1" });
    await site.world.run(clone.start());
    const announces = (): boolean => site.muxes[0]!.status().membership === "announcing";
    await expectRefused(announces, /^MUX mux-1 runs, and a second process at 10.255.0.9 claims/);
    expect(clone.status().announced).toEqual([]);
    site.killMux(1);
    await site.world.runUntil(() => clone.status().membership === "announcing", 5_000, "the clone's turn");
    await site.world.run(clone.stop());
  });
});
