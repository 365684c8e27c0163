/** The alerts of examples/monitoring, judged by promtool on the metrics of whole sites. */
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, describe, expect, test } from "vitest";
import { agentMetrics } from "../../agent/metrics.js";
import type { Metric } from "../../lib/runtime/metrics.js";
import { managerMetrics } from "../../manager/metrics.js";
import { muxMetrics } from "../../mux/metrics.js";
import { DatabaseSite, DIPS, PORT_CHECK, PRIMARY_ONLY } from "./database-site.js";

const RULES = join(import.meta.dirname, "../../examples/monitoring/alerts.yaml");
const ALERTS = readFileSync(RULES, "utf8").match(/(?<=- alert: )\w+/g) ?? [];
const MINUTES = 40;

let dbs: DatabaseSite;
afterEach(() => dbs.site.stop());

async function seriesOf(metrics: readonly Metric[], instance: number): Promise<readonly object[]> {
  for (const prepare of new Set(metrics.flatMap(({ prepare }) => prepare ?? []))) await dbs.site.world.run(prepare());
  return metrics.flatMap(({ name, read }) =>
    read().map(({ labels, value }) => {
      const pairs = Object.entries({ ...labels, instance }).map(([key, text]) => `${key}="${text}"`);
      return { series: `${name}{${pairs.join()}}`, values: `${value}+0x${MINUTES}` };
    }),
  );
}

/** Returns the alerts that fire if all metrics keep their present values. */
async function firing(): Promise<readonly string[]> {
  const { site } = dbs;
  await site.advance(5_000);
  const processes = [
    ...site.managers.running.map(managerMetrics),
    ...site.liveMuxes.map(muxMetrics),
    ...site.agents.map(agentMetrics),
  ];
  const series = [];
  for (const [instance, metrics] of processes.entries()) series.push(...(await seriesOf(metrics, instance)));
  const silent = ALERTS.map((alertname) => ({ eval_time: `${MINUTES}m`, alertname, exp_alerts: [] }));
  const folder = mkdtempSync(join(tmpdir(), "ananta-alerts-"));
  const tests = [{ interval: "1m", input_series: series, alert_rule_test: silent }];
  writeFileSync(join(folder, "test.json"), JSON.stringify({ rule_files: [RULES], tests }));
  const { status, stdout, stderr } = spawnSync("promtool", ["test", "rules", "test.json"], { cwd: folder });
  rmSync(folder, { recursive: true });
  const names = `${String(stdout)}${String(stderr)}`.match(/(?<=alertname: ?)\w+/g) ?? [];
  expect(status === 0, String(stderr)).toBe(names.length === 0);
  return names;
}

describe.skipIf(spawnSync("promtool", ["--version"]).status !== 0)("alerts (needs promtool)", () => {
  test.each([
    ["members that share the load", { probe: PORT_CHECK }],
    [
      "a member that is set down",
      { probe: PORT_CHECK, members: DIPS.map((dip, at) => ({ dip, adminState: at === 2 ? "down" : "none" })) },
    ],
    ["a primary with two standbys", { ...PRIMARY_ONLY, singleActive: "available" }],
    ["a fenced pool", { ...PRIMARY_ONLY, singleActive: "fenced" }],
  ])("none fires for %s, and one pages when a member's service stops", async (name, pool) => {
    dbs = await DatabaseSite.start(name);
    await dbs.expose(pool);
    expect(await firing()).toEqual([]);
    dbs.db(2).stop();
    expect(await firing()).toEqual(["AnantaMembersUnhealthy"]);
  });
});
