/** The agent of a host ends and starts again while its backends have connections. */
import { expect, it } from "vitest";
import { BACKEND_PORT, SERVER_PORT } from "../../sandbox/site.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const DIP = "10.0.1.1";

it("new connections work at once, although servers still know older ones of the same ports", async () => {
  const site = await WholeSite.start(
    { name: "ports after a restart", hosts: [[DIP]], muxes: 2 },
    poolObject("web", [DIP]),
    vipObject("web", "203.0.113.10", { outbound: { pools: ["web"], maxPorts: 1_024 } }),
  );
  const connect = () =>
    site.flows({
      direction: "outbound",
      flows: 60,
      requestIntervalMs: 700,
      sources: [site.backend(1)],
      destinations: site.servers.map(({ address }) => ({ address, port: SERVER_PORT })),
    });
  const before = connect();
  await site.untilOpen(before, 60);
  for (let round = 0; round < 3; round++) {
    await site.stopHost(1);
    site.world.restart("host-1");
    await site.startHost(1);
    const after = connect();
    await site.advance(5_000);
    const { answeredOnce, brokenCount, broken } = after.statistics();
    expect({ round, answeredOnce, brokenCount, broken: broken[0] }).toEqual({
      round,
      answeredOnce: 60,
      brokenCount: 0,
    });
  }
  await site.stop();
});

it("connections that began just before a kill go on, although other hosts have served meanwhile", async () => {
  const dips = ["10.0.1.1", "10.0.2.1", "10.0.3.1"];
  const site = await WholeSite.start(
    { name: "killed agent", hosts: dips.map((dip) => [dip]), muxes: 2 },
    poolObject("web", dips),
    vipObject("web", "203.0.113.10", { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)] }),
  );
  await site.advance(3_000); // the agents write their rules to disk
  // flows are written once a second, so one of these kills comes before that
  for (const phaseMs of [0, 250, 500, 750]) {
    await site.advance(phaseMs);
    const flows = site.flows({ flows: 60, requestIntervalMs: 700, destinations: [destination("203.0.113.10", 80)] });
    await site.untilOpen(flows, 60);
    site.world.crash("host-3", { disk: "process" });
    await site.advance(5_000);
    await site.restartAgent(3);
    await site.advance(15_000);
    const { open, brokenCount, broken } = flows.statistics();
    expect({ phaseMs, open, brokenCount, because: broken[0]?.because }).toEqual({ phaseMs, open: 60, brokenCount: 0 });
  }
  await site.stop();
});
