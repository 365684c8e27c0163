/** Work that an idle site does without any traffic. */
import { expect, it, vi } from "vitest";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

it("the probes of MUXes do not keep an agent at the pace of a busy one", async () => {
  const site = await WholeSite.start(
    { name: "idle", hosts: [["10.0.1.1"]], muxes: 2 },
    poolObject("web", ["10.0.1.1"]),
    vipObject("web", "203.0.113.10", { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)] }),
  );
  await site.advance(15_000); // its view has settled
  const { dataplane } = site.agents[0]!;
  const [tick, probesBefore] = [vi.spyOn(dataplane, "tick"), dataplane.hostProbes().answered];
  await site.advance(10_000);
  expect(dataplane.hostProbes().answered - probesBefore).toBeGreaterThan(50);
  expect(tick.mock.calls.length).toBeLessThan(120);
  await site.stop();
});
