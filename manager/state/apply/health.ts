/** Records the health of members and hosts: results of health checks, and hosts that no longer answer. */
import type { DipId, LogIndex, PoolId } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { given } from "../../../lib/core/present.js";
import { answersProbes } from "../../../lib/dataplane/host-probe.js";
import { type BadVerdict, NOT_CHECKED, VERDICTS } from "../../../lib/dataplane/member-facts.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import type { Host } from "../hosts-and-muxes.js";
import type { State } from "../state.js";
import { versionsOf } from "../vip-map.js";
import { nothing, refuse } from "./outcome.js";

/**
 * Maximum share of hosts that are taken out at feature level 1. Level 2 has no such limit: there the leader proposes
 * only hosts that MUXes do not reach either, so a fault of the Managers or of their network takes out no host.
 */
export const EXPIRED_SHARE_MAX = 0.3;

const TRANSITION = field.record({
  poolId: field.poolId,
  dipId: field.dipId,
  healthy: field.flag,
  /** Reason such as "connection refused", at most 200 characters; "" when healthy. */
  reason: field.text,
  verdict: field.optional(
    field.scalar<BadVerdict>("a verdict", (stored) => VERDICTS.some((one) => one === stored && one !== "passing")),
    LEVEL_OF.memberFacts,
  ),
});

export type HealthTransition = field.ValueOf<typeof TRANSITION>;

/** Each item names one start of an agent. */
const HOSTS = field.list(field.record({ hostId: field.hostId, incarnation: field.count }));

/**
 * Records changes of the health of a host's own DIPs. Reports about other DIPs, and about pools without the DIP or
 * without a health check, are ignored: they would take effect once the pool gets one.
 */
export const REPORT_HEALTH = defineCommand({
  kind: "report-health",
  fields: { hostId: field.hostId, incarnation: field.count, transitions: field.list(TRANSITION) },
  apply(context, command) {
    const { state, index, nowMs } = context;
    const host = state.hosts.get(command.hostId);
    if (host === null) return refuse(context, "NOT_FOUND", `no host has id ${command.hostId}`);
    if (host.incarnation !== command.incarnation) {
      const message = `host ${host.name} is at incarnation ${host.incarnation}; this report comes from ${command.incarnation}`;
      return refuse(context, "STALE_INCARNATION", message, { host: host.name, incarnation: host.incarnation });
    }
    for (const { poolId, dipId, healthy, reason, verdict } of command.transitions) {
      const dip = state.dips.get(dipId);
      if (dip === null || dip.hostId !== host.hostId || !dip.pools.has(poolId)) continue;
      if (!hasHealthCheck(state, poolId)) continue;
      const before = state.health.get(poolId, dipId);
      if (healthy) state.health.recover(poolId, dipId, nowMs);
      else {
        const since = { sinceMs: before?.sinceMs ?? nowMs, index: before?.index ?? index };
        state.health.put({ poolId, dipId, reason, ...given({ verdict }), ...since });
      }
      if (healthy === (before !== null) || verdict !== before?.verdict) state.projection.poolChanged(poolId);
    }
    return nothing(context);
  },
});

/**
 * Marks silent hosts: their DIPs get no new flows until the hosts answer again, and keep their SNAT ports. At feature
 * level 1 returns FAILED_PRECONDITION when more than 30 % of the hosts with DIPs would be out; a single host can always
 * be taken out.
 */
export const EXPIRE_HOSTS = defineCommand({
  kind: "expire-hosts",
  fields: { hosts: HOSTS },
  apply(context, command) {
    const { state } = context;
    const silent = present(state, command.hosts).filter((host) => !host.isExpired);
    const serving = state.hosts.all().filter((host) => host.dips.length > 0);
    const out = serving.filter((host) => host.isExpired || silent.includes(host)).length;
    const hasRule = !state.has("silentHosts");
    if (hasRule && out > Math.max(1, serving.length * EXPIRED_SHARE_MAX)) {
      const message = `${out} of ${serving.length} hosts are silent together: more than 30 %, so none is taken out`;
      return refuse(context, "FAILED_PRECONDITION", message, { silent: out, hosts: serving.length });
    }
    for (const host of silent) {
      state.hosts.silentSince.set(host.hostId, context.wallMs);
      putHost(state, { ...host, isExpired: true, ...(hasRule ? {} : { silentSinceMs: context.wallMs }) });
    }
    return nothing(context);
  },
});

/** Marks hosts that answer again. */
export const RENEW_HOSTS = defineCommand({
  kind: "renew-hosts",
  fields: { hosts: HOSTS },
  apply(context, command) {
    for (const host of present(context.state, command.hosts)) {
      const { silentSinceMs: _, ...heard } = host;
      if (host.isExpired) putHost(context.state, { ...heard, isExpired: false });
    }
    return nothing(context);
  },
});

/** Hosts that still have the incarnation named in the command. */
const present = (state: State, hosts: field.ValueOf<typeof HOSTS>): readonly Host[] =>
  hosts.flatMap(({ hostId, incarnation }) => {
    const host = state.hosts.get(hostId);
    return host !== null && host.incarnation === incarnation ? [host] : [];
  });

/** True when at least one version of the pool has a health check. */
export function hasHealthCheck({ objects }: State, poolId: PoolId): boolean {
  const pool = objects.poolById(poolId);
  return pool !== null && versionsOf(pool).some(({ probe }) => probe !== null);
}

/**
 * Marks a member as pending until its first health check. Skips the DIPs of a third-party client, which runs no health
 * checks and is recognized by its boot id.
 */
export function awaitHealthCheck(state: State, poolId: PoolId, dipId: DipId, index: LogIndex): void {
  const { hostId } = state.dips.must(dipId);
  if (!state.has("memberFacts") || hostId === null || !hasHealthCheck(state, poolId)) return;
  if (answersProbes(state.hosts.must(hostId).bootId))
    state.health.put({ poolId, dipId, reason: NOT_CHECKED, verdict: "pending", sinceMs: state.time.nowMs, index });
}

/** Stores the host and recomputes the pools of its DIPs. */
export function putHost(state: State, host: Host): void {
  state.hosts.put(host);
  for (const dip of state.dips.onHost(host))
    for (const pool of (dip.member ?? dip).pools) state.projection.poolChanged(pool);
}
