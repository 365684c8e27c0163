/** [pure] Fields of a Service that Ananta ignores. docs/reference/kubernetes.md lists all fields. */
import { parseIpAddress } from "../../lib/core/address.js";
import type { RawService } from "./raw-service.js";

/** An Event about a Service, other than the Event for a change of its condition. */
export interface Notice {
  readonly reason: "AddressChanged" | "FieldWithoutEffect" | "UnknownAnnotation";
  readonly message: string;
  /** False: the Event has the type Normal, because most users need not act on it. */
  readonly isWarning: boolean;
}

const HINTS = ["service.kubernetes.io/topology-mode", "service.kubernetes.io/topology-aware-hints"];
const EVERY_ZONE = "the MUXes choose among the backends of all zones and nodes";

export const withoutEffect = (field: string, why: string, isWarning = true): Notice => ({
  reason: "FieldWithoutEffect",
  message: `${field} has no effect on the load balancer: ${why}`,
  isWarning,
});

/** Returns a notice for each field that is ignored at every feature level. `addresses`: those the Service requests. */
export function ignoredFields({ metadata, spec }: RawService, addresses: readonly string[]): readonly Notice[] {
  const { annotations = {} } = metadata;
  const { trafficDistribution, externalIPs = [], loadBalancerIP, ports = [] } = spec;
  const isOverruled = loadBalancerIP && !addresses.map(parseIpAddress).includes(parseIpAddress(loadBalancerIP));
  const hint = HINTS.find((key) => !/^(disabled)?$/i.test(annotations[key] ?? ""));
  return [
    trafficDistribution && withoutEffect("trafficDistribution", EVERY_ZONE),
    hint && withoutEffect(hint, EVERY_ZONE),
    externalIPs.length > 0 && withoutEffect("externalIPs", "no MUX announces them; use ananta/addresses"),
    isOverruled && withoutEffect("loadBalancerIP", `an annotation requests ${addresses.join(" and ")}`),
    ports.some(({ appProtocol }) => appProtocol) && withoutEffect("appProtocol", "it forwards packets", false),
  ].flatMap((notice) => (typeof notice === "object" ? notice : []));
}
