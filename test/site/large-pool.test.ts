/** A pool that was stored at feature level 1 grows to 5,000 backends, while connections to it are open. */
import { expect, test } from "vitest";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import { CLUSTER_RAISE_FEATURE_LEVEL } from "../../manager/api/methods.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const DIPS = Array.from({ length: 5_000 }, (_, at) => `10.1.${Math.floor(at / 250)}.${1 + (at % 250)}`);
const HOSTS = [0, 1, 2, 3, 4].map((host) => DIPS.filter((_, at) => at % 5 === host));
const FLOWS = 200;
const web = (count: number) => poolObject("web", DIPS.slice(0, count));

test("every connection keeps its backend, also when its MUX dies afterwards", async () => {
  const site = await WholeSite.start(
    {
      name: "large pool",
      hosts: HOSTS,
      muxes: 2,
      managers: 1,
      clientsIpv6: 0,
      featureLevel: LEVEL_OF.growingPools - 1,
      muxLayout: { dips: 8_192, members: 8_192 },
      agentLayout: { dips: 1_024, endpoints: 2_048, owners: 8_192 },
    },
    web(1),
    vipObject("web", VIP, { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)] }),
  );
  await expect(site.apply(web(21))).rejects.toThrow("needs feature level 8");
  await site.managers.call(1, CLUSTER_RAISE_FEATURE_LEVEL, { featureLevel: LEVEL_OF.growingPools });

  const generations = [];
  for (const count of [1, 100, 600, 4_999, 5_000]) {
    await site.apply(web(count));
    const flows = site.flows({ flows: FLOWS, destinations: [destination(VIP, 80)] });
    await site.untilOpen(flows, FLOWS);
    // Random choices reach 87 of 100 backends, 170 of 600, and 196 of 5,000.
    expect(flows.statistics().spread.size).toBeGreaterThanOrEqual(0.7 * Math.min(count, FLOWS));
    generations.push(flows);
  }
  await site.advance(2_500);
  site.killMux(1);
  await site.advance(1_500);
  const answers = generations.map((flows) => flows.statistics().answers);
  await site.advance(6_000);
  generations.forEach((flows, at) => {
    expect(flows.statistics()).toMatchObject({ open: FLOWS, broken: [] });
    expect(flows.statistics().answers - answers[at]!).toBeGreaterThanOrEqual(2 * FLOWS);
  });
  await site.stop();
});
