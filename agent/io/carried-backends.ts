/** The agentless backends that this host carries (full NAT), and the source addresses and ports for each. */
import { familyOf } from "../../lib/core/address.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { type CarrierPlan, NO_CARRIER_PLAN, type PortRun, SOURCES_MAX } from "../../lib/dataplane/carried-flows.js";
import type { HostItem } from "../../lib/dataplane/host-items.js";
import { type DipConfig, isServer } from "../config.js";

export const carriedIn = (items: Iterable<HostItem>): readonly IpAddress[] => [
  ...new Set([...items].flatMap((item) => (item.kind === "dip" && item.memberId !== undefined ? item.address : []))),
];

/** Returns the carrier plan on the built-in network: the sources are `chosen`, or else the server's own DIPs. */
export function fabricPlan(backends: readonly IpAddress[], dips: readonly DipConfig[], chosen: readonly IpAddress[]) {
  const own = dips.filter(isServer).map(({ address }) => address);
  return planOf(backends, NO_CARRIER_PLAN.ports, (backend) => {
    const lists = [chosen, own].map((list) => list.filter((address) => familyOf(address) === familyOf(backend)));
    return lists.find((list) => list.length > 0) ?? "its carrier has no address of its family";
  });
}

/** Returns `before` if `plan` is equal to it, so that callers can detect a change by object identity. */
export const unlessSame = (plan: CarrierPlan, before: CarrierPlan): CarrierPlan =>
  isEqual([plan.ports, ...plan.sources, ...plan.faults], [before.ports, ...before.sources, ...before.faults])
    ? before
    : plan;

/** `sourcesOf` returns the source addresses for a backend, or the reason why there are none. */
export function planOf(
  backends: readonly IpAddress[],
  ports: PortRun,
  sourcesOf: (backend: IpAddress) => readonly IpAddress[] | string,
): CarrierPlan {
  const plan = { ports, sources: new Map<IpAddress, readonly IpAddress[]>(), faults: new Map<IpAddress, string>() };
  for (const backend of backends) {
    const found = sourcesOf(backend);
    if (typeof found === "string") plan.faults.set(backend, found);
    else plan.sources.set(backend, [...new Set(found)].slice(0, SOURCES_MAX));
  }
  return plan;
}
