/** An operator publishes a service without naming its address, and clients reach it. */
import { expect, test } from "vitest";
import { BACKEND_PORT } from "../../sandbox/site.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import { CLUSTER_RAISE_FEATURE_LEVEL } from "../../manager/api/methods.js";
import { startAnanta } from "./desk.js";
import { destination, poolObject, WholeSite } from "./whole-site.js";

const FILE = `
- {apiVersion: ananta/v1, kind: AddressPool, metadata: {name: default}, spec: {addresses: [203.0.113.50-203.0.113.59, "2001:db8:50::/64"]}}
- {apiVersion: ananta/v1, kind: Vip, metadata: {name: web}, spec: {rules: [{name: http, protocol: tcp, port: 80, pool: web, backendPort: ${BACKEND_PORT}}]}}
`;

test("a Vip gets its address once, and the same file then shows no change", async () => {
  const options = {
    name: "chosen",
    hosts: [["10.0.1.1"]],
    muxes: 1,
    managers: 1,
    clients: 2,
    featureLevel: LEVEL_OF.addressPools - 1,
  };
  const site = await WholeSite.start(options, poolObject("web", ["10.0.1.1"]));
  const run = (words: string) =>
    site.world.run(startAnanta(site, site.clients[0]!, words, { files: { "web.yaml": FILE } }));
  expect((await run("apply -f web.yaml")).err).toContain(
    "spec.address: missing; to leave it out needs feature level 8",
  );
  await site.managers.call(1, CLUSTER_RAISE_FEATURE_LEVEL, { featureLevel: LEVEL_OF.addressPools });

  expect((await run("apply --dry-run -f web.yaml")).out).toContain("vip/web would have the address 203.0.113.50\n");
  expect((await run("apply -f web.yaml")).out).toContain("vip/web created\nvip/web has the address 203.0.113.50\n");
  expect(await run("diff -f web.yaml")).toEqual({ code: 0, out: "", err: "" });
  expect((await run("get addresspools")).out).toMatch(
    / 1\/ipv4,0\/ipv6 +0\/ipv4,0\/ipv6 +9\/ipv4,1.8e\+19\/ipv6 +Ready/,
  );
  expect((await run("describe ap default")).out).toMatch(/Tenants: +all\nAutomatic: +yes\nRest: +300 s\n/);
  await site.world.runUntil(() => site.nextHops("203.0.113.50") === 1, 5_000, "the route");
  await site.untilOpen(site.flows({ flows: 5, destinations: [destination("203.0.113.50", 80)] }), 5);
  await site.stop();
});
