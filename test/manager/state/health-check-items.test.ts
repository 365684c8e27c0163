/** The health checks in the views of hosts, by feature level and by the rules that lead to their pool. */
import { expect, test } from "vitest";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { digestOf } from "../../../lib/dataplane/digest.js";
import type { HealthCheckItem } from "../../../lib/dataplane/host-items.js";
import { validateDocument } from "../../../lib/documents/schema.js";
import type { ApplyObject } from "../../../lib/objects/kinds.js";
import { Site } from "./fixture.js";

const VIP = "198.51.100.1";

function object(kind: string, spec: object): ApplyObject {
  const checked = validateDocument({ apiVersion: "ananta/v1", kind, metadata: { name: "it" }, spec });
  if ("problems" in checked) throw new Error(JSON.stringify(checked.problems));
  return checked.ok;
}
const pool = (probe: object): ApplyObject => object("BackendPool", { members: [{ dip: "10.0.0.1" }], probe });
const vip = (...rules: readonly object[]): ApplyObject =>
  object("Vip", { address: VIP, rules: rules.map((rule, at) => ({ name: `r${at}`, pool: "it", ...rule })) });

function siteAt(level: number, ...objects: readonly ApplyObject[]): Site {
  const site = new Site();
  site.bootstrap();
  site.apply({ kind: "raise-level", level });
  site.register("host-1", ["10.0.0.1"]);
  site.configure(...objects);
  return site;
}
const healthCheckOf = (site: Site): HealthCheckItem | undefined =>
  [...site.hostViews.values()].flatMap((view) => [...view.values()]).find((item) => item.kind === "probe");

test("a stored TCP health check gets its payload and its floating VIP when the level is raised, and not before", () => {
  const rule = { protocol: "tcp", port: 80, floatingIp: true };
  const site = siteAt(LEVEL_OF.serviceProbes - 1, pool({ protocol: "tcp", send: "0a", expect: "2b" }), vip(rule));
  const before = healthCheckOf(site);
  for (const name of ["send", "expect", "served"]) expect(before).not.toHaveProperty(name);
  site.apply({ kind: "raise-level", level: LEVEL_OF.serviceProbes });
  expect(healthCheckOf(site)).toEqual({
    ...before,
    send: "0a",
    expect: "2b",
    served: [{ protocol: 6, port: 80, vip: VIP }],
  });
});

test("the ports of allPorts follow the rules, and an agent that drops them has the same digest", () => {
  const http = { protocol: "tcp", port: 80, backendPort: 8080 };
  const site = siteAt(LEVEL_OF.serviceProbes, pool({ protocol: "tcp", allPorts: true }), vip(http));
  site.configure(vip(http, { protocol: "tcp_udp", port: 53 }));
  const { served, allPorts, ...known } = healthCheckOf(site)!;
  expect([allPorts, served?.map(({ port, protocol }) => `${port}/${protocol}`)]).toEqual([
    true,
    ["8080/6", "53/6", "53/17"],
  ]);
  expect(digestOf("probe", known)).toEqual(digestOf("probe", healthCheckOf(site)!));
});

test("only a command is checked without a port", () => {
  expect(healthCheckOf(siteAt(LEVEL_OF.serviceProbes, pool({ protocol: "udpPort" })))).toBeUndefined();
  const site = siteAt(LEVEL_OF.serviceProbes, pool({ protocol: "command", command: "is-primary", path: "/unused" }));
  expect(healthCheckOf(site)).toMatchObject({ port: 0, command: "is-primary" });
  expect(healthCheckOf(site)).not.toHaveProperty("path");
});
