/** Derives the health probes in a host's view. They come from `spec` alone, so that they run before MUXes use it. */
import { familyOf } from "../../../lib/core/address.js";
import type { PoolId } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { type ProbeSettings, usedSettings } from "../../../lib/core/probe-protocols.js";
import type { ServedPort } from "../../../lib/dataplane/host-items.js";
import type { HealthProbe } from "../../../lib/objects/health-probe.js";
import { isRange } from "../../../lib/core/rule-ports.js";
import { protocolsOf } from "../../../lib/objects/vip.js";
import type { DipRecord } from "../dip-table.js";
import type { PoolObject } from "../objects.js";
import { memberOf } from "../pool-members.js";
import { SNAT_PROTOCOLS } from "../snat/port-ranges.js";
import type { VipMap } from "../vip-map.js";
import type { ItemSources } from "./item-sources.js";
import { ANY_MEMBER, type MemberRow, type MemberRows } from "./member-rows.js";

/** Maximum number of served ports in a probe. Each is a check per interval, and bytes in the item of every member. */
const SERVED_MAX = 64;

/** True if the host of the DIP probes it for the pool. */
export const isProbed = (sources: ItemSources, pool: PoolObject, dip: DipRecord): boolean =>
  probePort(sources.objects, pool, dip) !== null;

/** The probe of a member; empty: it has none. */
export function probeRows(
  sources: ItemSources,
  shared: MemberRows,
  pool: PoolObject,
  dip: DipRecord,
): readonly MemberRow[] {
  const { objects, featureLevel } = sources;
  const { poolId, spec } = pool;
  const { probe } = spec;
  const port = probePort(objects, pool, dip);
  if (probe === null || port === null) return [];
  const hasServed = featureLevel >= LEVEL_OF.serviceProbes;
  const served = hasServed ? servedPorts(objects, pool, dip) : [];
  return shared.of(spec, `probe/${poolId}/${featureLevel}`, `${port} ${JSON.stringify(served)}`, () => [
    { ...probeRow(poolId, probe, port), ...settingsOf(probe, featureLevel), ...(served.length > 0 ? { served } : {}) },
  ]);
}

/**
 * Port for the probe of a member; null: it has no probe. A probe of "the port that the member serves on" needs a rule
 * with that port. Without one only a command can run, with port 0.
 */
function probePort(objects: VipMap, pool: PoolObject, dip: DipRecord): number | null {
  const { probe } = pool.spec;
  const member = memberOf(pool.spec, dip);
  if (probe === null || pool.deleting || member === undefined) return null;
  const served = objects
    .usersOf(pool.poolId)
    .flatMap(({ spec }) => spec.rules.filter((rule) => rule.pool === pool.ref.name && rule.backendPort > 0));
  const first = served.find((rule) => !isRange(rule));
  return probe.port || member.port || first?.backendPort || (probe.protocol === "command" ? 0 : null);
}

/** The ports of a member that the pool's rules lead to; empty: its probe does not depend on them. */
function servedPorts(objects: VipMap, pool: PoolObject, dip: DipRecord): readonly ServedPort[] {
  const rules = objects
    .usersOf(pool.poolId)
    .flatMap(({ spec }) => spec.rules.filter((rule) => rule.pool === pool.ref.name).map((rule) => ({ rule, spec })));
  if (pool.spec.probe?.allPorts !== true && !rules.some(({ rule }) => rule.floatingIp)) return [];
  const memberPort = memberOf(pool.spec, dip)?.port ?? 0;
  const served = new Map<string, ServedPort>();
  for (const { rule, spec } of rules) {
    if (familyOf(spec.address) !== familyOf(dip.address)) continue;
    if (isRange(rule)) continue; // services open such ports on demand
    const port = rule.protocol === "all" ? 0 : rule.floatingIp ? rule.port : memberPort || rule.backendPort;
    for (const protocol of SNAT_PROTOCOLS) {
      if (rule.protocol !== "all" && !protocolsOf(rule.protocol).includes(protocol)) continue;
      const one = { protocol, port, ...(rule.floatingIp ? { vip: spec.address } : {}) };
      if (served.size < SERVED_MAX) served.set(Object.values(one).join(), one);
    }
  }
  return [...served.values()];
}

function probeRow(poolId: PoolId, probe: HealthProbe, port: number): MemberRow {
  const { protocol, intervalSeconds, timeoutSeconds, healthyThreshold, unhealthyThreshold, allPorts } = probe;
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
    ...(allPorts === true ? { allPorts } : {}),
  };
}

/** The fields that the protocol uses, without empty ones. A UDP probe has always had `send` in its item. */
function settingsOf(probe: HealthProbe, featureLevel: number): ProbeSettings {
  const used = usedSettings(probe.protocol, featureLevel).filter((name) => (probe[name] ?? "") !== "");
  return {
    ...(probe.protocol === "udp" ? { send: "" } : {}),
    ...Object.fromEntries(used.map((name) => [name, probe[name]])),
  };
}
