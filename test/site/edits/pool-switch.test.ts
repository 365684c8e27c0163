/** A rule gets another pool while its connections use MUXes that have not seen their begin. */
import { expect, it } from "vitest";
import { BACKEND_PORT } from "../../../sandbox/site.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "../whole-site.js";

it("connections that have lost their MUX go on when their rule gets another pool", async () => {
  const blue = ["10.0.1.1", "10.0.2.1", "10.0.3.1"];
  const green = ["10.0.1.2", "10.0.2.2", "10.0.3.2"];
  const vip = (pool: string) =>
    vipObject("web", "203.0.113.10", { rules: [ruleObject(`tcp/80 -> ${pool}:${BACKEND_PORT}`)] });
  const site = await WholeSite.start(
    { name: "switched pool", hosts: [1, 2, 3].map((n) => [`10.0.${n}.1`, `10.0.${n}.2`]), muxes: 2 },
    poolObject("blue", blue),
    poolObject("green", green),
    vip("blue"),
  );
  const flows = site.flows({ flows: 100, requestIntervalMs: 20, destinations: [destination("203.0.113.10", 80)] });
  await site.untilOpen(flows, 100);
  site.killMux(1);
  await site.advance(3_000);
  for (const pool of ["green", "blue", "green"]) {
    await site.apply(vip(pool));
    await site.advance(3_000);
    const { open, brokenCount, broken } = flows.statistics();
    expect({ pool, open, brokenCount, because: broken[0]?.because }).toEqual({ pool, open: 100, brokenCount: 0 });
  }
  await site.stop();
});
