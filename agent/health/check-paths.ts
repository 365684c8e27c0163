/** [pure] Chooses the addresses and ports of a health check (docs/reference/health-checks.md). */
import { familyOf } from "../../lib/core/address.js";
import type { DipId, IpAddress } from "../../lib/core/brands.js";
import { HEALTH_CHECK_PROTOCOLS } from "../../lib/core/health-check-protocols.js";
import type { HostItem, HealthCheckItem, ServedPort } from "../../lib/dataplane/host-items.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../lib/packet/ipv4.js";
import { HEALTH_CHECK_SOURCES } from "../dataplane/reserved.js";

export interface CheckPath {
  readonly source: IpAddress;
  readonly target: IpAddress;
}

/** Maximum number of floating VIPs that one health check tries. */
const VIPS_MAX = 4;

const protocolOf = ({ protocol }: HealthCheckItem): number =>
  HEALTH_CHECK_PROTOCOLS[protocol].transport === "udp" ? PROTOCOL_UDP : PROTOCOL_TCP;

/** Source addresses for checking a backend, preferred first. `neighbour`: see `agent/io/neighbour-sources.ts`. */
export const sourcesOf = (address: IpAddress, neighbour: IpAddress | null): readonly IpAddress[] => [
  ...(neighbour === null ? [] : [neighbour]),
  HEALTH_CHECK_SOURCES[familyOf(address)],
];

/**
 * Returns the paths on which a health check may succeed, preferred first. A rule's backend port is checked at the
 * address that clients use. Any other port may be bound to a floating VIP or to the backend's own `address`.
 */
export function pathsOf(
  check: HealthCheckItem,
  address: IpAddress,
  sources: readonly IpAddress[],
): readonly CheckPath[] {
  const { served = [] } = check;
  const same = served.filter(({ protocol, port }) => protocol === protocolOf(check) && port === check.port);
  const vips = new Set((same.length > 0 ? same : served).flatMap(({ vip }) => vip ?? []));
  const hasOwn = same.length === 0 || same.some(({ vip }) => vip === undefined);
  const targets = [...[...vips].slice(0, VIPS_MAX), ...(hasOwn ? [address] : [])];
  const paths = targets.flatMap((target) => sources.map((source) => ({ source, target })));
  // For `udpPort`, no reply means success, so a path that a firewall drops would hide a closed port.
  return check.protocol === "udpPort" ? paths.slice(0, 1) : paths;
}

/** Returns a backend's ports in the rules of all its pools. Of a port range it returns the port nearest to `asked`. */
export function servedPorts(items: Iterable<HostItem>, dipId: DipId, asked: number): readonly ServedPort[] {
  const served: ServedPort[] = [];
  for (const item of items)
    if (item.kind === "endpoint" && item.dipId === dipId)
      served.push({
        protocol: item.protocol,
        port: Math.max(item.dipPort, Math.min(asked, item.endPort ?? 0)),
        ...(item.floating ? { vip: item.vip } : {}),
      });
  return served;
}

/** Returns the port checks that `allPorts` adds to a health check, each for one port at one address. */
export function portChecksOf(
  check: HealthCheckItem,
  address: IpAddress,
  passed: CheckPath | null,
): readonly HealthCheckItem[] {
  const { kind, poolId, dipId, intervalSeconds, timeoutSeconds, healthyThreshold, unhealthyThreshold } = check;
  const common = { kind, poolId, dipId, intervalSeconds, timeoutSeconds, healthyThreshold, unhealthyThreshold };
  return (check.allPorts === true ? (check.served ?? []) : []).flatMap((served) => {
    const { protocol, port, vip = address } = served;
    const isChecked = passed?.target === vip && protocol === protocolOf(check) && port === check.port;
    if (port === 0 || isChecked) return [];
    return [{ ...common, protocol: protocol === PROTOCOL_TCP ? "tcp" : "udpPort", port, served: [served] } as const];
  });
}
