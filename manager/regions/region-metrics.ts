/** Metrics of global endpoints and of the health pages. */
import type { Metric } from "../../lib/runtime/metrics.js";
import type { Manager } from "../manager.js";

/** Returns the metrics. `answered`: number of answers of the health pages by HTTP status. */
export function regionMetrics(
  { regionChecks, state }: Pick<Manager, "regionChecks" | "state">,
  answered: ReadonlyMap<number, number>,
): readonly Metric[] {
  return [
    {
      name: "ananta_regional_endpoints",
      help: "Regional endpoints of all global endpoints, by the result of their checks: up, down, unchecked.",
      labels: ["state"],
      read: () => {
        const counts = { up: 0, down: 0, unchecked: 0 };
        for (const { ref, spec } of state.globalEndpoints())
          for (const { name } of spec.endpoints) {
            const health = state.endpointHealth(ref.tenant, ref.name, name);
            counts[health === null ? "unchecked" : health.isUp ? "up" : "down"] += 1;
          }
        return Object.entries(counts).map(([of, value]) => ({ labels: { state: of }, value }));
      },
    },
    {
      name: "ananta_regional_endpoints_checked",
      help: "Regional endpoints that this replica checks. The replicas share them.",
      read: () => [{ value: regionChecks.count }],
    },
    {
      name: "ananta_region_checks_total",
      help: "Checks of regional endpoints by this replica, by result: passed, failed.",
      labels: ["result"],
      read: () =>
        (["passed", "failed"] as const).map((result) => ({ labels: { result }, value: regionChecks.counters[result] })),
    },
    {
      name: "ananta_health_answers_total",
      help: "Answers to GET /health, by HTTP status.",
      labels: ["status"],
      read: () => [...answered].map(([status, value]) => ({ labels: { status: String(status) }, value })),
    },
  ];
}
