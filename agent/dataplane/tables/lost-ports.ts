/** [pure] Finds the ports that members of pools with one active member lose by a change. Their flows must end. */
import { groupBy } from "../../../lib/core/group-by.js";
import {
  hasManyPorts,
  type HostEndpointItem,
  type HostGateItem,
  type HostItem,
} from "../../../lib/dataplane/host-items.js";
import type { PlanStep } from "../../../lib/dataplane/projection-store.js";
import { lastPortOf, portsWithout } from "../../../lib/core/rule-ports.js";
import type { MemberGates } from "./member-gates.js";

/** `present`: all items before the change. A range may get other bounds, and so another key, and keep some ports. */
export function lostGatedPorts(
  steps: readonly PlanStep<HostItem>[],
  present: Iterable<HostItem>,
): readonly HostEndpointItem[] {
  const shrunk = steps.flatMap(({ before, after }) => {
    if (before?.kind !== "endpoint" || before.poolId === undefined) return [];
    return after?.kind === "endpoint" && lastPortOf(after) >= lastPortOf(before) ? [] : before;
  });
  if (shrunk.length === 0) return [];
  const replaced = new Set(steps.map(({ before }) => before));
  const remaining = [...[...present].filter((item) => !replaced.has(item)), ...steps.map(({ after }) => after)];
  const byService = groupBy(
    remaining.filter((item) => item?.kind === "endpoint"),
    serviceOf,
  );
  return shrunk.flatMap((item) => without(item, byService.get(serviceOf(item)) ?? []));
}

const serviceOf = ({ vipId, protocol, dipId }: HostEndpointItem): string => `${vipId} ${protocol} ${dipId}`;

const without = (item: HostEndpointItem, others: readonly HostEndpointItem[]): readonly HostEndpointItem[] =>
  portsWithout(item, others).map((ports) => ({ ...item, ...ports }));

/** True if flows that the kernel knows may get a fence that it cannot enforce: its leases name one port each. */
export function changesFence(
  before: HostItem | null,
  after: HostItem,
  gates: MemberGates,
): after is HostGateItem | HostEndpointItem {
  if (after.kind === "gate") return after.active.fenced === true && !gates.isFenced(after.poolId, after.dipId);
  if (after.kind !== "endpoint" || after.poolId === undefined || !gates.isFenced(after.poolId, after.dipId))
    return false;
  // A range with another first port has another key, and may still cover the ports of open flows.
  if (before?.kind !== "endpoint") return hasManyPorts(after);
  return before.endPort !== after.endPort || before.poolId !== after.poolId;
}
