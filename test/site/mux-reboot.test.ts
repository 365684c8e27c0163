/** A MUX starts again while the Managers cannot let it join. */
import { afterEach, describe, expect, it } from "vitest";
import type { Port } from "../../lib/core/brands.js";
import { address, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const pool = (...dips: string[]) => ({
  metadata: { name: "web" },
  backendPool: { members: dips.map((dip) => ({ dip })) },
});
const rules = [{ name: "http", protocol: 6, port: 80, pool: "web", backendPort: 8_080 }];
const WEB = { metadata: { name: "web" }, vip: { address: VIP, rules, outbound: { pools: ["web"], maxPorts: 1_024 } } };

let site: WholeSite;
afterEach(() => site.stop());

async function start(name: string, muxes: number): Promise<void> {
  const hosts = [["10.0.1.1", "10.0.1.2"]];
  site = await WholeSite.start({ name, hosts, muxes, keepsMuxViews: true }, pool("10.0.1.2"), WEB);
  await site.advance(1_500);
  await site.apply(pool("10.0.1.1"));
  await site.advance(1_500);
}

function killManagers(...ids: readonly number[]): void {
  for (const id of ids) site.managers.kill(id);
}

async function reboot(): Promise<void> {
  site.killMux(1);
  site.world.restart("mux-1", { disk: "process" });
  await site.advance(2_000);
  await site.restartMux(1);
  await site.advance(5_000);
}

const announced = (): readonly string[] => site.muxes[0]!.status().announced;

describe("a MUX that cannot join after a reboot", () => {
  it.each([
    ["from its disk, without any Manager", [1, 2, 3], 1],
    ["from its disk, beside a peer with the same view", [1, 2, 3], 2],
    ["with the view of a replica that has no majority", [1, 2], 1],
  ])("serves %s, and joins later", async (name, dead, muxes) => {
    await start(name, muxes);
    const digest = site.muxes[0]!.dataplane.tables.digest();
    killManagers(...dead);
    await reboot();
    expect([site.nextHops(VIP), site.muxes[0]!.dataplane.tables.digest()]).toEqual([muxes, digest]);
    const flows = site.flows({ flows: 20, destinations: [{ address: address(VIP), port: 80 as Port }] });
    await site.untilOpen(flows, 20);
    for (const id of dead) await site.managers.restart(id);
    await site.world.runUntil(() => site.muxes[0]!.status().incarnation === 2, 10_000, "the join");
    await site.advance(2_000);
    expect(flows.statistics()).toMatchObject({ open: 20, brokenCount: 0 });
    site.remove(flows);
  });

  it.each([
    ["before", 0],
    ["after", 5_000],
  ])("keeps its copy against a replica that is behind, and starts %s the MUX", async (name, laterMs) => {
    await start(`replica behind, ${name}`, 1);
    killManagers(3);
    await site.advance(2_000);
    await site.apply(pool("10.0.1.2"));
    await site.advance(1_500);
    const digest = site.muxes[0]!.dataplane.tables.digest();
    killManagers(1, 2);
    site.killMux(1);
    if (laterMs === 0) await site.managers.restart(3);
    await site.restartMux(1);
    await site.advance(laterMs);
    if (laterMs > 0) await site.managers.restart(3);
    await site.advance(10_000);
    expect(site.muxes[0]!.status().activeReplica).not.toBeNull();
    expect([announced(), site.muxes[0]!.dataplane.tables.digest()]).toEqual([[VIP], digest]);
    await site.managers.restart(1);
    await site.world.runUntil(() => site.muxes[0]!.status().incarnation === 2, 10_000, "the join");
  });

  it("gives up its copy for the older view of a majority that works", async () => {
    await start("all set back", 1);
    const restores = [1, 2, 3].map((id) => site.world.disk(`manager-${id}`).save());
    for (let n = 0; n < 20; n++) await site.apply(pool(`10.0.1.${1 + (n % 2)}`));
    await site.advance(1_500);
    killManagers(1, 2, 3);
    site.killMux(1);
    for (const restore of restores) restore("image");
    for (const id of [1, 2, 3]) await site.managers.restart(id);
    await site.restartMux(1);
    await site.world.runUntil(() => site.muxes[0]!.status().incarnation === 2, 8_000, "the join");
  });

  it("keeps its copy when it is stopped before it has used it", async () => {
    await start("stopped early", 1);
    killManagers(1, 2, 3);
    site.killMux(1);
    await site.restartMux(1);
    await site.stopMux(1);
    await reboot();
    expect(announced()).toEqual([VIP]);
  });

  it("leaves the VIPs to a peer that the Managers reach, until that one dies", async () => {
    await start("only this MUX is cut off", 2);
    for (const id of [1, 2, 3]) site.world.cut("mux-1", `manager-${id}`);
    await reboot();
    expect(announced()).toEqual([]);
    site.killMux(2);
    await site.advance(2_500);
    expect(announced()).toEqual([VIP]);
  });

  it.each<[string, () => Promise<void> | void]>([
    ["has left the pool", () => site.stopMux(1)],
    [
      "has not run for a day",
      () => {
        site.killMux(1);
        site.world.jumpClock("mux-1", { wallMs: 90_000_000 });
      },
    ],
    [
      "finds a record damaged",
      () => {
        site.killMux(1);
        const [disk, folder] = [site.world.disk("mux-1"), "/data/mux-1/view"];
        const { key, value } = disk.storeEntries(folder).at(-1)!;
        disk.tamperStore(folder, [{ key, value: value.map((byte, at) => (at === 8 ? byte ^ 1 : byte)) }]);
      },
    ],
  ])("announces nothing if it %s", async (name, spoil) => {
    await start(name, 1);
    await spoil();
    killManagers(1, 2, 3);
    await reboot();
    expect(announced()).toEqual([]);
  });
});
