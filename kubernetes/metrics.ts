/** Metrics of the controller. A standby replica reports only `ananta_kubernetes_active`. */
import { type Metric, type Sample, samplesBy } from "../lib/runtime/metrics.js";
import type { Controller } from "./controller.js";
import type { ReconcilerStatus } from "./reconcile/reconciler.js";

export function controllerMetrics(controller: Controller): readonly Metric[] {
  const ifActive = (read: (status: ReconcilerStatus) => readonly Sample[]) => (): readonly Sample[] => {
    const status = controller.status();
    return status === null ? [] : read(status);
  };
  return [
    {
      name: "ananta_kubernetes_active",
      help: "1 if this replica holds the Lease and works.",
      read: () => [{ value: Number(controller.status() !== null) }],
    },
    {
      name: "ananta_kubernetes_services",
      help: "Services by the reason of their condition.",
      labels: ["reason"],
      read: ifActive(({ services }) => [...services].map(([reason, value]) => ({ labels: { reason }, value }))),
    },
    {
      name: "ananta_kubernetes_queue_length",
      help: "Changes that wait to be sent to the site or to the API server.",
      labels: ["queue"],
      read: ifActive(({ waitingGroups, waitingStatuses, waitingGates }) =>
        samplesBy("queue", { site: waitingGroups, status: waitingStatuses, gate: waitingGates }),
      ),
    },
    {
      name: "ananta_kubernetes_passes_total",
      help: "Passes over changed Services since this replica became active.",
      labels: ["result"],
      read: ifActive(({ passes, failedPasses }) => samplesBy("result", { done: passes, failed: failedPasses })),
    },
  ];
}
