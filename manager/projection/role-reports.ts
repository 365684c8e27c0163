/** Converts a host's report of its members' promote and demote runs into log commands, unless the state has them. */
import type { DipId, HostId, PoolId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import { MEMBER_ROLES, REPORTED_RUNS_MAX } from "../../lib/dataplane/member-facts.js";
import type { ananta } from "../../proto/gen/wire.js";
import { isNewRun } from "../state/apply/command-runs.js";
import type { CommandOf } from "../state/commands/commands.js";
import type { StateMachine } from "../state/state-machine.js";
import { poolTerms } from "./declared-terms.js";

const TEXT_CHARACTERS_MAX = 128;

export type KnownRoles = Pick<StateMachine, "activeMember" | "lastRun">;

/** Returns the commands for the report's new runs and finished handovers. Throws INVALID_ARGUMENT. */
export function roleCommands(
  state: KnownRoles,
  host: { readonly hostId: HostId; readonly incarnation: number },
  { runs, released }: ananta.v1.HealthReport,
): readonly CommandOf<"report-runs" | "end-handover">[] {
  if (runs.length > REPORTED_RUNS_MAX)
    throw new AnantaError("INVALID_ARGUMENT", `health.runs: ${runs.length} given; at most ${REPORTED_RUNS_MAX}`);
  const unknown = runs.flatMap(({ number, epoch, durationMs, command, reason, ...run }) => {
    const [poolId, dipId] = [run.poolId as PoolId, run.dipId as DipId];
    const role = MEMBER_ROLES.find((one) => one === run.role);
    if (role === undefined || state.activeMember(poolId) === null) return [];
    if (!isNewRun(state.lastRun(poolId, dipId), { ...host, number })) return [];
    return { poolId, dipId, number, role, epoch, command: printable(command), reason: printable(reason), durationMs };
  });
  const ends = poolTerms(released, "health.released").flatMap(({ poolId, epoch }) => {
    const { handover, epoch: present } = state.activeMember(poolId) ?? {};
    const isAwaited = present === epoch && handover?.from === host.hostId;
    return isAwaited ? ({ kind: "end-handover", poolId, sinceIndex: handover.index } as const) : [];
  });
  return unknown.length === 0 ? ends : [{ kind: "report-runs", ...host, runs: unknown }, ...ends];
}

const printable = (text: string): string => text.slice(0, TEXT_CHARACTERS_MAX).replaceAll(/\p{Cc}/gu, " ");
