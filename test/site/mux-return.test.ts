/** A MUX returns: after a restart in order of which the hosts do not hear, as in an upgrade, or after a stall. */
import { expect, test } from "vitest";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const DIPS = ["10.0.1.1", "10.0.2.1"];

/** Opens 40 connections, and restarts the first MUX. */
async function restartOneOf(muxes: number) {
  const hosts = DIPS.map((dip) => [dip]);
  const site = await WholeSite.start(
    { name: "return of a MUX", managers: 1, muxes, hosts, featureLevel: FEATURE_LEVEL_MAX },
    poolObject("web", DIPS),
    vipObject("web", VIP, { rules: [ruleObject("tcp/80 -> web:8080")] }),
  );
  const flows = site.flows({ flows: 40, destinations: [destination(VIP, 80)] });
  await site.untilOpen(flows, 40);
  await site.stopMux(1);
  await site.advance(1_000);
  for (const host of ["host-1", "host-2"]) site.world.cut("manager-1", host);
  await site.restartMux(1);
  await site.advance(5_000);
  return { site, flows };
}

test("new connections open through the only MUX", async () => {
  const { site } = await restartOneOf(1);
  const later = site.flows({ flows: 40, destinations: [destination(VIP, 80)] });
  await site.advance(2_000);
  expect(later.statistics()).toMatchObject({ open: 40, brokenCount: 0 });
  site.world.heal();
  await site.stop();
});

test("open connections go on through that MUX when the other one stops", async () => {
  const { site, flows } = await restartOneOf(2);
  await site.stopMux(2);
  await site.advance(60_000);
  expect(flows.statistics()).toMatchObject({ open: 40, brokenCount: 0, longestStallMs: 0 });
  site.world.heal();
  await site.stop();
});

test("a MUX that has stalled counts none of that time against its peer, but the time afterwards", async () => {
  const { site } = await restartOneOf(2);
  const heardAfter = async (ms: number): Promise<number> => {
    await site.advance(ms);
    return site.muxes[0]!.status().peers.heard;
  };
  site.world.pause("mux-1");
  site.killMux(2);
  site.world.cut("manager-1", "mux-1"); // it would hear that its peer is lost
  await site.advance(20_000);
  site.world.resume("mux-1");
  expect([await heardAfter(200), await heardAfter(3_000)]).toEqual([1, 0]);
  site.world.heal();
  await site.stop();
});
