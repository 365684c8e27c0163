/** [pure] Finds the flows that a table change must end (pools with one active member) or remove from the kernel. */
import type { DipId } from "../../../lib/core/brands.js";
import { groupBy } from "../../../lib/core/group-by.js";
import { hasManyPorts, type HostEndpointItem, type HostItem } from "../../../lib/dataplane/host-items.js";
import type { PlanStep } from "../../../lib/dataplane/projection-store.js";
import { lastPortOf, portsWithout } from "../../../lib/core/rule-ports.js";
import type { MemberGates } from "./member-gates.js";

/**
 * Returns the ports that gated endpoints lose. `present`: all items before the change. A range with new bounds may have
 * a new key and still keep some ports.
 */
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

/**
 * Returns the backends whose offloaded flows may now belong to a fenced port range. The kernel cannot fence a range,
 * because its leases cover one port each. A fenced range also gains flows when another rule of its VIP is removed.
 * `present` and `gates` are those before the change.
 */
export function newlyFencedDips(
  steps: readonly PlanStep<HostItem>[],
  present: Iterable<HostItem>,
  gates: MemberGates,
): readonly DipId[] {
  const dipIds: DipId[] = [];
  const services = new Set<string>();
  for (const { before, after } of steps) {
    if (after?.kind === "gate" && after.active.fenced === true && !gates.isFenced(after.poolId, after.dipId))
      dipIds.push(after.dipId);
    const [former, next] = [before, after].map((item) => (item?.kind === "endpoint" ? item : undefined));
    const isSame = former && next && former.endPort === next.endPort && former.poolId === next.poolId;
    const item = former ?? next;
    if (item && !isSame) services.add(serviceOf(item));
  }
  if (services.size === 0 || !gates.hasFenced()) return dipIds;
  for (const item of [...present, ...steps.map(({ after }) => after)]) {
    if (item?.kind !== "endpoint" || item.poolId === undefined || !hasManyPorts(item)) continue;
    if (gates.isFenced(item.poolId, item.dipId) && services.has(serviceOf(item))) dipIds.push(item.dipId);
  }
  return dipIds;
}
