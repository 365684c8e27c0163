/** Records the runs of a pool's `commands`, for `ananta pool health` and the history. Failover does not read them. */
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { MEMBER_ROLES, type MemberRole } from "../../../lib/dataplane/member-facts.js";
import type { CommandRun } from "../active-table.js";
import * as field from "../commands/command-fields.js";
import { defineCommand } from "../commands/command-table.js";
import type { RecordedRun } from "../commands/results.js";
import { refuse, succeed } from "./outcome.js";
import { memberName } from "../../../lib/objects/member-names.js";

const RUN = field.record({
  poolId: field.poolId,
  dipId: field.dipId,
  number: field.count,
  role: field.scalar<MemberRole>("a role", (stored) => MEMBER_ROLES.some((role) => role === stored)),
  epoch: field.count,
  command: field.text,
  reason: field.text,
  durationMs: field.count,
});

/** True unless `run` was recorded before. Hosts repeat their latest runs, and number them anew in each incarnation. */
export const isNewRun = (last: CommandRun | undefined, run: Pick<CommandRun, "hostId" | "incarnation" | "number">) =>
  last === undefined || last.hostId !== run.hostId || last.incarnation !== run.incarnation || last.number < run.number;

/** Records a host's runs. Ignores those of other hosts' members, and of pools without an active member. */
export const REPORT_RUNS = defineCommand({
  kind: "report-runs",
  level: LEVEL_OF.memberCommands,
  fields: { hostId: field.hostId, incarnation: field.count, runs: field.list(RUN) },
  apply(context, { hostId, incarnation, runs }) {
    const { actives, dips, drains, hosts, objects } = context.state;
    const host = hosts.get(hostId);
    if (host?.incarnation !== incarnation)
      return refuse(context, "STALE_INCARNATION", `host ${hostId} is not at incarnation ${incarnation}`);
    const recorded: RecordedRun[] = [];
    for (const { poolId, ...run } of runs) {
      const isInPool = ({ dipId }: Pick<CommandRun, "dipId">): boolean =>
        dips.get(dipId)?.pools.has(poolId) === true || drains.get(poolId, dipId) !== null;
      const [pool, dip] = [objects.poolById(poolId), dips.get(run.dipId)];
      if (pool === null || actives.get(poolId) === null || dip?.hostId !== hostId || !isInPool(run)) continue;
      const before = actives.runsOf(poolId);
      const last = before.find(({ dipId }) => dipId === run.dipId);
      const next = { ...run, hostId, incarnation };
      if (!isNewRun(last, next)) continue;
      actives.putRuns(poolId, [...before.filter((one) => one !== last && isInPool(one)), next]);
      recorded.push({
        ...run,
        pool: pool.ref,
        host: host.name,
        member: memberName({ dip: dip.address, port: dip.portOf?.port }),
      });
    }
    return succeed(context, { kind: "runs-recorded", runs: recorded });
  },
});
