/**
 * Checks the health report of a Host Agent, and reduces it to the differences from the replicated state. Agents send a
 * whole report every few seconds, which therefore costs no log entry while nothing changes.
 */
import type { DipId, HostId, PoolId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";
import { isSilentText } from "../stages/host-watch.js";
import type { HealthTransition, ReportHealthCommand } from "../state/commands/commands.js";
import type { StateMachine } from "../state/state-machine.js";

/** Maximum number of members in a report: enough for every DIP of a host in several pools. */
const MEMBERS_MAX = 16_384;
const REASON_CHARACTERS_MAX = 128;

/** Returns the command with the differences, or null if there are none. Throws INVALID_ARGUMENT. */
export function healthCommand(
  state: Pick<StateMachine, "memberHealth">,
  host: { readonly hostId: HostId; readonly incarnation: number },
  report: ananta.v1.HealthReport,
): ReportHealthCommand | null {
  const members = report.members ?? [];
  if (members.length > MEMBERS_MAX)
    throw new AnantaError("INVALID_ARGUMENT", `health.members: ${members.length} given; at most ${MEMBERS_MAX}`);
  const transitions = members.flatMap(({ poolId, dipId, healthy, reason }, at): readonly HealthTransition[] => {
    const pool = (poolId ?? 0) as PoolId;
    const dip = (dipId ?? 0) as DipId;
    if (pool < 1 || dip < 1) throw new AnantaError("INVALID_ARGUMENT", `health.members[${at}]: ids count from 1`);
    const isHealthy = healthy ?? false;
    const known = state.memberHealth(pool, dip);
    // A later reason of a failing probe is not worth a log entry, but that of a host that answers again is.
    const isNews = isHealthy ? known !== null : known === null || isSilentText(known.reason);
    if (!isNews) return [];
    const why = isHealthy ? "" : (reason ?? "").slice(0, REASON_CHARACTERS_MAX);
    return [{ poolId: pool, dipId: dip, healthy: isHealthy, reason: why }];
  });
  return transitions.length === 0 ? null : { kind: "report-health", ...host, transitions };
}
