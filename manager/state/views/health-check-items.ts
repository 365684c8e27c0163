/** Derives the health checks in a host's view. They come from `spec` alone, so that they run before MUXes use it. */
import { type AddressFamily, familyOf } from "../../../lib/core/address.js";
import type { IpAddress, PoolId } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { type HealthCheckSettings, usedSettings } from "../../../lib/core/health-check-protocols.js";
import type { ServedPort } from "../../../lib/dataplane/host-items.js";
import type { HealthCheck } from "../../../lib/objects/health-check.js";
import { isRange } from "../../../lib/core/rule-ports.js";
import { protocolsOf, type VipRule, type VipSpec } from "../../../lib/objects/vip.js";
import type { DipRecord } from "../dip-table.js";
import type { PoolObject } from "../objects.js";
import { memberOf } from "../pool-members.js";
import { SNAT_PROTOCOLS } from "../snat/port-ranges.js";
import type { VipMap } from "../vip-map.js";
import type { ItemSources } from "./item-sources.js";
import { ANY_MEMBER, type MemberRow, type MemberRows } from "./member-rows.js";

/** Maximum number of ports that a health check tests. Each costs a check per interval, and bytes per member. */
export const SERVED_MAX = 64;

/** True if the DIP's host runs the pool's health check on it. */
export const isHealthChecked = (sources: ItemSources, pool: PoolObject, dip: DipRecord): boolean =>
  healthCheckPort(sources.objects, pool, dip) !== null;

/** Rows for the health check of a member; empty: it has none. */
export function healthCheckRows(
  sources: ItemSources,
  shared: MemberRows,
  pool: PoolObject,
  dip: DipRecord,
): readonly MemberRow[] {
  const { objects, featureLevel } = sources;
  const { poolId, spec } = pool;
  const { probe } = spec;
  const port = healthCheckPort(objects, pool, dip);
  if (probe === null || port === null) return [];
  const rules = featureLevel >= LEVEL_OF.serviceProbes ? rulesOf(objects, pool) : [];
  const hasServed = probe.allPorts === true || rules.some(({ rule }) => rule.floatingIp);
  const served = hasServed
    ? servedPorts(rules, familyOf(dip.address), memberOf(pool, spec, dip)?.port ?? 0, SERVED_MAX)
    : [];
  return shared.of(spec, `probe/${poolId}/${featureLevel}`, `${port} ${JSON.stringify(served)}`, () => [
    {
      ...healthCheckRow(poolId, probe, port),
      ...settingsOf(probe, featureLevel),
      ...(served.length > 0 ? { served } : {}),
    },
  ]);
}

type PoolRules = readonly { readonly rule: VipRule; readonly vip: IpAddress }[];

export const rulesTo = (pool: string, vips: readonly VipSpec[]): PoolRules =>
  vips.flatMap(({ rules, address }) =>
    rules.filter((rule) => rule.pool === pool).map((rule) => ({ rule, vip: address })),
  );

const rulesOf = (objects: VipMap, { poolId, ref }: PoolObject): PoolRules =>
  rulesTo(
    ref.name,
    objects.usersOf(poolId).map(({ spec }) => spec),
  );

function healthCheckPort(objects: VipMap, pool: PoolObject, dip: DipRecord): number | null {
  const { probe } = pool.spec;
  const member = memberOf(pool, pool.spec, dip);
  if (probe === null || pool.deleting || member === undefined || !dip.pools.has(pool.poolId)) return null;
  return healthCheckPortOf(probe, member.port, rulesOf(objects, pool));
}

/**
 * Port of a member's health check: the check's own, else the member's, else the backend port of the first single-port
 * rule. Without any, a command check gets port 0, and other checks get null: they do not run.
 */
export function healthCheckPortOf(probe: HealthCheck, memberPort: number, rules: PoolRules): number | null {
  const first = rules.find(({ rule }) => rule.backendPort > 0 && !isRange(rule))?.rule;
  return probe.port || memberPort || first?.backendPort || (probe.protocol === "command" ? 0 : null);
}

/** The first `max` ports of a member that the rules lead to. */
export function servedPorts(
  rules: PoolRules,
  family: AddressFamily,
  memberPort: number,
  max: number,
): readonly ServedPort[] {
  const served = new Map<string, ServedPort>();
  for (const { rule, vip } of rules) {
    if (familyOf(vip) !== family) continue;
    if (isRange(rule)) continue; // services open such ports on demand
    const port = rule.protocol === "all" ? 0 : rule.floatingIp ? rule.port : memberPort || rule.backendPort;
    for (const protocol of SNAT_PROTOCOLS) {
      if (rule.protocol !== "all" && !protocolsOf(rule.protocol).includes(protocol)) continue;
      const one = { protocol, port, ...(rule.floatingIp ? { vip } : {}) };
      if (served.size < max) served.set(Object.values(one).join(), one);
    }
  }
  return [...served.values()];
}

function healthCheckRow(poolId: PoolId, probe: HealthCheck, port: number): MemberRow {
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

/** The fields that the protocol uses, without empty ones. The item of a UDP check always has `send`. */
function settingsOf(probe: HealthCheck, featureLevel: number): HealthCheckSettings {
  const used = usedSettings(probe.protocol, featureLevel).filter((name) => (probe[name] ?? "") !== "");
  return {
    ...(probe.protocol === "udp" ? { send: "" } : {}),
    ...Object.fromEntries(used.map((name) => [name, probe[name]])),
  };
}
