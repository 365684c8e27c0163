/** [pure] The health check that `ananta expose` gives a pool. */
import type { Port } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { LEVEL_OF } from "../../lib/core/feature-level.js";
import { HEALTH_CHECK_PROTOCOLS, type HealthCheckProtocol } from "../../lib/core/health-check-protocols.js";
import type { BackendPoolSpec } from "../../lib/objects/backend-pool.js";
import type { HealthCheck } from "../../lib/objects/health-check.js";
import type { VipRule } from "../../lib/objects/vip.js";
import { UsageError } from "../terminal/exit-codes.js";
import type { StatedHealthCheck } from "./health-check-url.js";

/** Default timing: a stopped service gets no new connections after 2 to 3 s. */
const TIMES = { intervalSeconds: 1, timeoutSeconds: 1, healthyThreshold: 2, unhealthyThreshold: 2 };
/** Timing for agentless members. With UDP one failure suffices (1 to 2 s): datagrams to a dead backend are lost. */
const carriedTimes = (rules: readonly VipRule[]) =>
  rules.some((rule) => carries(rule, "udp")) ? { ...TIMES, unhealthyThreshold: 1 } : TIMES;
/** Timing with `--primary`: a single health check result is enough to detect a role change. */
const PRIMARY_TIMES = { ...TIMES, healthyThreshold: 1, unhealthyThreshold: 1 };

type Members = readonly { readonly port?: number }[];

interface Wish {
  readonly probe: StatedHealthCheck | "none" | null;
  readonly primary: string | boolean;
}

interface Site {
  /** Null: the pool is new. */
  readonly pool: BackendPoolSpec | null;
  /** Rules of the Vip that lead to the pool. */
  readonly rules: readonly VipRule[];
  readonly members?: Members;
  readonly featureLevel: number;
  /** True if the pool gets its first agentless members. */
  readonly getsCarriers?: boolean;
}

export function exposedHealthCheck(
  { probe, primary }: Wish,
  { pool, rules, members, featureLevel, getsCarriers = false }: Site,
): Partial<HealthCheck> | null {
  if (probe === "none") return null;
  const stored = getsCarriers && pool?.probe ? forCarriers(pool.probe, rules) : (pool?.probe ?? null);
  if (probe === null && pool !== null && !primary) return stored;
  if (probe === null && stored !== null) return { ...stored, ...PRIMARY_TIMES };
  const hasServiceProbes = featureLevel >= LEVEL_OF.serviceProbes;
  const isMysql = featureLevel >= LEVEL_OF.databaseProbes && rules.some((rule) => leadsToMysql(rule, members));
  const protocol = probe?.fields.protocol ?? (isMysql ? "mysql" : defaultProtocol(rules, featureLevel, getsCarriers));
  if (protocol === null) return null;
  const { intervalSeconds, timeoutSeconds, healthyThreshold, unhealthyThreshold } = primary
    ? PRIMARY_TIMES
    : (stored ?? (getsCarriers ? carriedTimes(rules) : TIMES));
  const kept = stored === null ? [] : (probe?.keeps ?? []).map((name) => [name, stored[name]] as const);
  const wanted: Partial<HealthCheck> = { protocol, ...Object.fromEntries(kept), ...probe?.fields };
  return {
    // The timeout must not exceed the interval. If the user gives only one, the other is adjusted.
    intervalSeconds: Math.max(intervalSeconds, wanted.timeoutSeconds ?? 0),
    timeoutSeconds: Math.min(timeoutSeconds, wanted.intervalSeconds ?? Infinity),
    healthyThreshold,
    unhealthyThreshold,
    ...(hasServiceProbes && { allPorts: true }),
    ...wanted,
    port: wanted.port || portOf(protocol, rules, members),
  };
}

const carries = ({ protocol }: VipRule, transport: "tcp" | "udp"): boolean =>
  protocol === transport || protocol === "tcp_udp";

/** True for a rule to MySQL's port. MySQL and MariaDB block an address after 100 connections without a login. */
export const leadsToMysql = (rule: VipRule, members: Members = []): boolean =>
  carries(rule, "tcp") && [rule.backendPort || rule.port, ...members.map(({ port }) => port)].includes(3306);

/** True if the first UDP rule is for DNS. It needs a `dns` check: `udpPort` also passes for a powered-off backend. */
const asksDns = (rules: readonly VipRule[]): boolean => rules.find((rule) => carries(rule, "udp"))?.backendPort === 53;

/** Adapts a stored health check to agentless members, where it still has the defaults of `expose`. */
function forCarriers(probe: HealthCheck, rules: readonly VipRule[]): HealthCheck {
  const hasDefaultTimes = isEqual({ ...probe, ...TIMES }, probe);
  const isBlind = probe.protocol === "udpPort" && [0, 53].includes(probe.port) && !probe.send && !probe.sendText;
  return {
    ...probe,
    ...(hasDefaultTimes && carriedTimes(rules)),
    ...(isBlind && asksDns(rules) && { protocol: "dns" }),
  };
}

function defaultProtocol(
  rules: readonly VipRule[],
  featureLevel: number,
  isCarried: boolean,
): HealthCheckProtocol | null {
  if (rules.some((rule) => carries(rule, "tcp"))) return "tcp";
  if (isCarried && asksDns(rules)) return "dns";
  return featureLevel >= LEVEL_OF.serviceProbes && rules.some((rule) => carries(rule, "udp")) ? "udpPort" : null;
}

/** Default port of a health check. 0 means each member's own port, else the backend port of the pool's first rule. */
function portOf(protocol: HealthCheckProtocol, rules: readonly VipRule[], members: Members = []): Port {
  const { transport } = HEALTH_CHECK_PROTOCOLS[protocol];
  const needed = transport === "udp" ? "udp" : "tcp";
  const ofMysql = protocol === "mysql" ? rules.find((rule) => leadsToMysql(rule)) : undefined;
  const rule = ofMysql ?? rules.find((one) => carries(one, needed));
  const hasOwnPorts = members.length > 0 && members.every(({ port }) => port);
  if (transport === "none" || (rule !== undefined && (rule === rules[0] || hasOwnPorts))) return 0 as Port;
  if (rule !== undefined) return rule.backendPort;
  throw new UsageError(`--probe needs a ${needed.toUpperCase()} port; name one, as in ${protocol}://:8080`);
}
