/** A host boots, and serves by its stored rules before it reaches a Manager. It has missed the pool's newest tables. */
import { afterEach, expect, it } from "vitest";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { destination, poolObject, ruleObject, vipObject, WholeSite } from "./whole-site.js";

const VIP = "203.0.113.10";
const HOSTS = [["10.0.1.1"], ["10.0.2.1"], ["10.0.3.1"], ["10.0.4.1"]];
const DIPS = HOSTS.flat();
const HEALTH_CHECK = {
  protocol: "tcp",
  intervalSeconds: 1,
  timeoutSeconds: 1,
  healthyThreshold: 1,
  unhealthyThreshold: 2,
};
const WEB = vipObject("web", VIP, { rules: [ruleObject(`tcp/80 -> web:${BACKEND_PORT}`)] });

const poolOf = (hosts: readonly number[]) =>
  poolObject(
    "web",
    hosts.map((host) => DIPS[host - 1]!),
    { probe: HEALTH_CHECK },
  );

let site: WholeSite;
afterEach(async () => {
  site.world.heal();
  await site.stop();
});

it.each([
  { name: "a former owner of their slots", before: [[2], [1, 2, 3]], meanwhile: [1, 2, 3] },
  { name: "several former owners", before: [[2], [3], [4], [1, 2, 3, 4]], meanwhile: [1, 2, 3, 4] },
  { name: "a member that it does not know", before: [[1], [1, 2]], meanwhile: [1, 2, 3] },
  { name: "a member that was replaced", before: [[1, 3]], meanwhile: [1, 2] },
])("connections that began in its absence go on at a new MUX, with $name", async ({ name, before, meanwhile }) => {
  site = await WholeSite.start({ name: `host boot: ${name}`, hosts: HOSTS, muxes: 1 }, poolOf(before[0]!), WEB);
  for (const hosts of before) {
    await site.apply(poolOf(hosts));
    await site.advance(2_000);
  }
  site.killHost(1);
  await site.advance(2_000);
  await site.apply(poolOf(meanwhile));
  await site.advance(2_000);
  const flows = site.flows({ flows: 100, requestIntervalMs: 300, destinations: [destination(VIP, 80)] });
  await site.untilOpen(flows, 100);
  site.killMux(1);
  await site.restartMux(1);
  for (const { nodeId } of site.managers.replicas) site.world.cut("host-1", `manager-${nodeId}`);
  await site.bootHost(1);
  await site.advance(6_000);
  expect(site.agents.at(-1)!.dataplane.secondChance().passed, "segments that host-1 passed on").toBeGreaterThan(0);
  expect(flows.statistics()).toMatchObject({ open: 100, brokenCount: 0 });
  site.remove(flows);
});
