/** Whatever the Managers accept while no MUX is live, a MUX can join afterwards. */
import { expect, test } from "vitest";
import type { Port } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { MUX_LAYOUT } from "../../../lib/dataplane/layouts.js";
import { RULES_DEFAULT_MAX } from "../../../manager/state/apply/limits.js";
import { LARGE, pool, Site, vip } from "./fixture.js";
import { ruleSpec } from "./specs.js";

function siteAfter(...formerCapacities: readonly number[]): Site {
  const site = new Site();
  site.bootstrap();
  site.apply({ kind: "raise-level", level: LEVEL_OF.rulesWithoutMux });
  site.configure(pool("web", ["10.0.0.1"]));
  for (const [at, rules] of formerCapacities.entries()) {
    const muxId = site.join(`mux-${at}`, `192.0.2.${at + 1}`, { ...LARGE, rules });
    site.ok("none", { kind: "leave-mux", muxId, incarnation: 1 });
  }
  return site;
}

function withPorts(n: number, count: number) {
  const ports = { port: 1 as Port, endPort: count as Port, backendPort: 1 as Port };
  return vip(`v${n}`, `198.51.100.${n}`, {
    spec: { rules: [ruleSpec({ name: "range", protocol: "tcp", pool: "web", ...ports })] },
  });
}

test.each([
  [[], [16_384, 16_384, 16_384, 16_384], "a MUX with default settings holds 65536"],
  [[10], [10], "the largest MUX that has been live holds 10"],
  [[10, 20], [20], "the largest MUX that has been live holds 20"],
])("after MUXes for %j rules, %j ports are the most", (former, counts, said) => {
  const site = siteAfter(...former);
  site.configure(...counts.map((count, at) => withPorts(at + 1, count)));
  expect(site.refused({ kind: "apply-objects", objects: [withPorts(9, 2)] }).message).toContain(said);
  site.join("mux-9", "192.0.2.9", { ...LARGE, rules: former.at(-1) ?? MUX_LAYOUT.rules });
});

test("the limit is that of a MUX with default settings", () => expect(RULES_DEFAULT_MAX).toBe(MUX_LAYOUT.rules));
