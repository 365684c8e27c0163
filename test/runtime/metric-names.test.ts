/**
 * Every process has metrics that follow the conventions of Prometheus, and docs/reference/metrics.md lists each of
 * them. This test generates the page: `npx vitest run test/runtime/metric-names.test.ts -u`.
 */
import { expect, test } from "vitest";
import type { Agent } from "../../agent/agent.js";
import { agentMetrics } from "../../agent/metrics.js";
import { nodeId } from "../../lib/core/brands.js";
import type { Manager } from "../../manager/manager.js";
import { managerMetrics, raftHistograms } from "../../manager/metrics.js";
import { regionMetrics } from "../../manager/regions/region-metrics.js";
import { muxMetrics } from "../../mux/metrics.js";
import type { Mux } from "../../mux/mux.js";
import { serverTlsMetrics, tlsMetrics, type TlsState } from "../../lib/tls/metrics.js";
import { type Distribution, Metrics } from "../../lib/runtime/metrics.js";

type Metric = Pick<Distribution, "name" | "help" | "labels">;

// Names and labels are declared before any value is read, so no process is needed.
const tls = {} as TlsState;
const BY_PROCESS: Readonly<Record<string, readonly Metric[]>> = {
  Managers: [
    ...raftHistograms({}),
    ...managerMetrics({} as Manager),
    ...regionMetrics({} as Manager, new Map()),
    ...serverTlsMetrics(tls),
  ],
  MUXes: [...muxMetrics({} as Mux), ...tlsMetrics(tls)],
  "Host Agents": [...agentMetrics({} as Agent), ...tlsMetrics(tls)],
};
/** Metrics of all processes. Some have the same ones. */
const DECLARED = Object.values(BY_PROCESS).flat();

/**
 * Names that no label may have, because their number grows with the customers or they identify customers. The label
 * `member` has a bound of its own (`manager/bounded-series.ts`).
 */
const UNBOUNDED = ["dip", "dip_id", "client", "address", "ip", "source", "destination", "host", "port"];

test("names, units and labels follow the rules of Prometheus", () => {
  for (const { name, help, labels = [] } of DECLARED) {
    expect(name).toMatch(/^ananta_[a-z][a-z0-9]*(_[a-z0-9]+)*$/);
    expect(help, name).toMatch(/\.$/);
    expect(name, "base units: seconds and bytes").not.toMatch(
      /_(ms|millis|milliseconds|minutes|kb|mb|kilobytes|percent)(_|$)/,
    );
    for (const label of labels) {
      expect(label).toMatch(/^[a-z]+(_[a-z]+)*$/);
      expect(UNBOUNDED, `${name} has no label ${label}`).not.toContain(label);
    }
  }
  for (const [process, metrics] of Object.entries(BY_PROCESS))
    expect(new Set(metrics.map(({ name }) => name)).size, `${process} declare a name once`).toBe(metrics.length);
});

test("docs/reference/metrics.md lists exactly the existing metrics, with their labels", async () => {
  const row = ({ name, labels = [], help }: Metric): string =>
    `| \`${name}\` | ${labels.map((label) => `\`${label}\``).join(", ")} | ${help} |`;
  const common = tlsMetrics(tls);
  const isOwn = (metric: Metric): boolean => common.every(({ name }) => name !== metric.name);
  const own = Object.entries(BY_PROCESS).map(([process, metrics]) => [process, metrics.filter(isOwn)] as const);
  const sections = [["All processes", common] as const, ...own].map(([process, metrics]) =>
    [`## ${process}\n`, "| metric | labels | meaning |", "|---|---|---|", ...metrics.map(row)].join("\n"),
  );
  const intro = [
    "Every process also shows the usual process metrics: memory, CPU time and event-loop lag.",
    "[Diagnostics](diagnostics.md#traffic) explains those of VIPs and members.",
  ].join("\n");
  await expect(["# Metrics\n", `${intro}\n`, sections.join("\n\n"), ""].join("\n")).toMatchFileSnapshot(
    "../../docs/reference/metrics.md",
  );
});

test("the exposition has HELP and TYPE before the samples of each name, and every sample is of a declared name", async () => {
  const metrics = new Metrics([
    {
      name: "ananta_test_drop_total",
      help: "Dropped.",
      labels: ["reason"],
      read: () => [{ labels: { reason: 'a "b"' }, value: 2 }],
    },
    { name: "ananta_test_length", help: "Waiting.", read: () => [{ value: 1.5 }] },
  ]);
  expect(await metrics.text()).toContain("# TYPE ananta_test_drop_total counter\n");
  expect(await metrics.text()).toContain("# TYPE ananta_test_length gauge\n");
  const described = new Set<string>();
  const samples: string[] = [];
  for (const line of (await metrics.text()).split("\n").filter((text) => text !== "")) {
    const [, kind, name = ""] = /^# (HELP|TYPE) (\w+) /.exec(line) ?? [];
    if (kind !== undefined) described.add(`${kind} ${name}`);
    else {
      const sample = /^(\w+?)(?:_bucket|_sum|_count)?(\{[^}]*\})? (-?[0-9.e+-]+|[Nn]a[Nn]|[+-]Inf)$/.exec(line);
      expect(sample, line).not.toBeNull();
      const full = /^\w+/.exec(line)?.[0] ?? "";
      const known = [full, sample?.[1] ?? ""].some((of) => described.has(`HELP ${of}`) && described.has(`TYPE ${of}`));
      expect(known, line).toBe(true);
      if (full.startsWith("ananta_")) samples.push(line);
    }
  }
  expect(samples).toEqual(['ananta_test_drop_total{reason="a \\"b\\""} 2', "ananta_test_length 1.5"]);
});

test("a histogram counts the times that Raft reports, in seconds", async () => {
  const times: Parameters<typeof raftHistograms>[0] = {};
  const metrics = new Metrics(raftHistograms(times));
  for (const ms of [0.5, 30, 9_000]) times.synced?.(ms);
  times.answered?.(nodeId(2), 4);
  const text = await metrics.text();
  for (const line of [
    'ananta_raft_sync_duration_seconds_bucket{le="0.001"} 1',
    'ananta_raft_sync_duration_seconds_bucket{le="0.05"} 2',
    "ananta_raft_sync_duration_seconds_count 3",
    'ananta_raft_peer_round_trip_seconds_sum{peer="2"} 0.004',
  ])
    expect(text).toContain(`${line}\n`);
});
