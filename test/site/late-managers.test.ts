/** Managers that work, but late. The VIP must have a route at every moment. */
import { afterEach, describe, expect, it } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import type { Mux } from "../../manager/state/hosts-and-muxes.js";
import { STATUS_MS } from "../../mux/peers/staleness.js";
import { address, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const OBJECTS = [
  { metadata: { name: "web" }, backendPool: { members: [{ dip: "10.0.1.1" }] } },
  {
    metadata: { name: "web" },
    vip: { address: VIP, rules: [{ name: "http", protocol: 6, port: 80, pool: "web", backendPort: 8_080 }] },
  },
];

let site: WholeSite;
afterEach(() => site.stop());

async function start(name: string, muxes: number): Promise<void> {
  site = await WholeSite.start({ name, hosts: [["10.0.1.1"]], muxes, managers: 1 }, ...OBJECTS);
}

/** The Manager reads the messages of these MUXes `ms` late. */
function delay(muxes: readonly number[], ms: number): void {
  for (const n of muxes) site.world.links.setOneWay(`mux-${n}`, "manager-1", { delayMs: [ms, ms] });
}

/** Returns the smallest number of routes that the VIP has in the next `ms`. */
async function fewestRoutes(ms: number): Promise<number> {
  let fewest = Infinity;
  for (let passed = 0; passed < ms; passed += 20) {
    await site.advance(20);
    fewest = Math.min(fewest, site.nextHops(VIP));
  }
  return fewest;
}

async function recovers(muxes: number): Promise<void> {
  site.world.links.clearSpecial();
  expect(await fewestRoutes(12_000)).toBeGreaterThan(0);
  const states = site.liveMuxes.map((mux) => `${mux.status().membership}, ${mux.status().lease}`);
  expect(states).toEqual(Array.from({ length: muxes }, () => "announcing, held"));
}

describe("a VIP keeps a route", () => {
  it.each([
    [1, 2_500],
    [2, 2_500],
    [3, 6_000],
  ])("when the renewals of all %i MUXes are %i ms late", async (muxes, lateMs) => {
    await start(`late renewals ${muxes}`, muxes);
    delay([1, 2, 3], lateMs);
    expect(await fewestRoutes(20_000)).toBeGreaterThan(0);
    expect(site.muxes.map((mux) => mux.status().lease)).not.toContain("held");
    await recovers(muxes);
  });

  it("when leases end and return all the time", async () => {
    await start("flapping leases", 2);
    const random = site.world.env("weather").random;
    for (let round = 0; round < 20; round++) {
      for (const n of [1, 2]) delay([n], random.below(4_500));
      expect(await fewestRoutes(500 + random.below(2_000))).toBeGreaterThan(0);
    }
    await recovers(2);
  });

  it("when the only MUX starts under a late Manager", async () => {
    await start("late start", 1);
    site.killMux(1);
    delay([1], 2_500);
    await site.restartMux(1);
    await site.world.runUntil(() => site.muxes[0]!.status().announced.length > 0, 60_000, "the route");
    await recovers(1);
  });
});

describe("a MUX whose lease alone is late", () => {
  it("withdraws before the Managers go on without it, and stands in when its peer dies", async () => {
    await start("one late MUX", 2);
    delay([1], 30_000);
    await site.world.runUntil(() => site.nextHops(VIP) === 1, 3_000, "the withdrawal");
    const known = (): readonly Mux[] => site.managers.manager(1).state.muxes();
    expect(known().map(({ state }) => state)).toEqual(["live", "live"]);
    await site.advance(3_000);
    expect(known().find(({ name }) => name === "mux-1")?.state).toBe("lost");
    expect(site.muxes[0]!.status().announced).toEqual([]);
    site.killMux(2);
    await site.advance(STATUS_MS + 200);
    expect(site.muxes[0]!.status().announced).toEqual([VIP]);
  });

  it("serves connections when its peer dies before it has left", async () => {
    await start("peer dies early", 2);
    delay([1], 2_500);
    await site.world.runUntil(() => site.nextHops(VIP) === 1, 3_000, "the withdrawal");
    site.killMux(2);
    await site.advance(12_000);
    const flows = site.flows({ flows: 10, destinations: [{ address: address(VIP), port: 80 as Port }] });
    await site.untilOpen(flows, 10);
    expect(flows.statistics()).toMatchObject({ open: 10, brokenCount: 0 });
    site.remove(flows);
  });
});
