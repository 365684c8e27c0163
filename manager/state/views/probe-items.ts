/** Derives the health probes in a host's view. They come from `spec` alone, so that they run before MUXes use it. */
import type { PoolId } from "../../../lib/core/brands.js";
import { PROBE_PROTOCOLS } from "../../../lib/core/probe-protocols.js";
import type { HealthProbe } from "../../../lib/objects/health-probe.js";
import type { DipRecord } from "../dip-table.js";
import type { PoolObject } from "../objects.js";
import { memberOf } from "../pool-members.js";
import type { VipMap } from "../vip-map.js";
import type { ItemSources } from "./item-sources.js";
import { ANY_MEMBER, type MemberRow, type MemberRows } from "./member-rows.js";

/** True if the host of the DIP probes it for the pool. */
export const isProbed = (sources: ItemSources, pool: PoolObject, dip: DipRecord): boolean =>
  probePort(sources.objects, pool, dip) > 0;

/** The probe of a member; empty: it has none. */
export function probeRows(
  sources: ItemSources,
  shared: MemberRows,
  pool: PoolObject,
  dip: DipRecord,
): readonly MemberRow[] {
  const { poolId, spec } = pool;
  const { probe } = spec;
  const port = probePort(sources.objects, pool, dip);
  if (probe === null || port === 0) return [];
  return shared.of(spec, `probe/${poolId}`, port, () => [probeRow(poolId, probe, port)]);
}

/**
 * Port for the probe of a member; 0: none. A probe of "the port that the member serves on" needs a rule with that port.
 * Without one there is nothing to probe.
 */
function probePort(objects: VipMap, pool: PoolObject, dip: DipRecord): number {
  const { probe } = pool.spec;
  const member = memberOf(pool.spec, dip);
  if (probe === null || pool.deleting || member === undefined) return 0;
  const served = objects
    .usersOf(pool.poolId)
    .flatMap(({ spec }) => spec.rules.filter((rule) => rule.pool === pool.ref.name && rule.backendPort > 0));
  return probe.port || member.port || served[0]?.backendPort || 0;
}

function probeRow(poolId: PoolId, probe: HealthProbe, port: number): MemberRow {
  const { protocol, intervalSeconds, timeoutSeconds, healthyThreshold, unhealthyThreshold } = probe;
  return {
    kind: "probe",
    poolId,
    dipId: ANY_MEMBER,
    protocol,
    port,
    intervalSeconds,
    timeoutSeconds,
    healthyThreshold,
    unhealthyThreshold,
    ...PROBE_PROTOCOLS[protocol].settings(probe),
  };
}
