/** SNAT ranges of a deleted VIP return only from hosts that have stopped using them. */
import { expect, it } from "vitest";
import { replicaName } from "./virtual-managers.js";
import { poolObject, vipObject, WholeSite } from "./whole-site.js";

const [CONNECTED, CUT_OFF, NEW] = ["10.0.1.1", "10.0.2.1", "10.0.3.1"];
const WEB = vipObject("web", "203.0.113.10", { outbound: { pools: ["web"] } });
const stateOf = ({ managers }: WholeSite) => managers.manager(managers.leader() ?? 1).state;

/** Owned and quarantined ranges of the DIP. */
const blocksOf = (site: WholeSite, address: string) =>
  stateOf(site)
    .snatBlocks({})
    .filter(({ dip }) => dip.address === address)
    .map(({ protocol, range, count, state }) => ({ protocol, range, count, state }));
const statesOf = (site: WholeSite, dip: string): readonly string[] => [
  ...new Set(blocksOf(site, dip).map(({ state }) => state)),
];

it.each([
  ["before the deletion", (): boolean => true],
  ["after it has acknowledged the deletion's first entry", (site: WholeSite) => site.vipIds().length === 0],
])("a host that loses the Managers %s keeps its ranges until it is back", async (when, isDue) => {
  const site = await WholeSite.start(
    { name: `reclaim ${when}`, hosts: [[CONNECTED], [CUT_OFF], [NEW]], muxes: 2 },
    poolObject("web", [CONNECTED, CUT_OFF]),
  );
  const { managers, world } = site;
  await site.apply(WEB);
  await site.advance(5_000);
  const held = blocksOf(site, CUT_OFF);
  expect([statesOf(site, CONNECTED), statesOf(site, CUT_OFF)]).toEqual([["owned"], ["owned"]]);

  const cutWhenDue = (): void => {
    if (isDue(site)) for (const { nodeId } of managers.replicas) world.cut("host-2", replicaName(nodeId));
    else world.clock.schedule(0.05, cutWhenDue);
  };
  cutWhenDue();
  await site.delete({ kind: "Vip", name: "web" });
  await site.advance(5_000);
  expect(statesOf(site, CONNECTED)).toEqual(["quarantined"]);
  await site.advance(125_000);
  expect(blocksOf(site, CONNECTED)).toEqual([]);

  await site.apply(poolObject("web", [CONNECTED, NEW]), WEB);
  expect([statesOf(site, CONNECTED), statesOf(site, NEW)]).toEqual([["owned"], ["owned"]]);
  expect(stateOf(site).hostByName("host-2")?.isExpired).toBe(false);
  const usable = [...site.agents[1]!.dataplane.tables.items()].filter(({ kind }) => kind === "range");
  expect(usable).toHaveLength(held.reduce((sum, { count }) => sum + count, 0));
  expect(blocksOf(site, CUT_OFF)).toEqual(held);

  await site.delete({ kind: "Vip", name: "web" });
  await site.advance(5_000);
  expect(blocksOf(site, CUT_OFF)).toEqual(held);
  world.heal();
  await world.runUntil(() => statesOf(site, CUT_OFF).join() === "quarantined", 60_000, "its ranges return");
  await site.stop();
});
