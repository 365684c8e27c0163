/**
 * Checks the health report of a Host Agent, and reduces it to the differences from the replicated state. Agents send a
 * whole report every few seconds, which therefore costs no log entry while nothing changes.
 */
import type { DipId, PoolId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Feature } from "../../lib/core/feature-level.js";
import { given } from "../../lib/core/present.js";
import { isLaterTerm, verdictOfNumber } from "../../lib/dataplane/member-facts.js";
import type { Clock, Log } from "../../lib/runtime/env.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ReplicaView } from "../replica-view.js";
import { isSilentText } from "../stages/host-watch.js";
import type { CommandOf } from "../state/commands/commands.js";
import type { HealthTransition } from "../state/apply/health.js";
import type { DownMember } from "../state/health-table.js";
import type { RegisteredHost } from "./agent-requests.js";
import { isPlausible, poolTerms } from "./declared-terms.js";
import { type KnownRoles, roleCommands } from "./role-reports.js";

/** Maximum number of members in a report: enough for every DIP of a host in several pools. */
const MEMBERS_MAX = 16_384;
const REASON_CHARACTERS_MAX = 128;
/** Time limit in ms for committing a report. The agent's next whole report is due by then. */
const DEADLINE_MS = 5_000;
/** Minimum time in ms between a host's entries that only update reason texts, which may change with every check. */
const REASONS_MS = 15_000;

type Down = Pick<DownMember, "reason" | "verdict">;

interface KnownHealth {
  has(feature: Feature): boolean;
  /** Returns null for a member that is up. */
  memberHealth(pool: PoolId, dip: DipId): Down | null;
}

type Replica = Pick<ReplicaView, "submit" | "whenApplied"> & {
  readonly state: KnownHealth & KnownRoles;
  readonly env: { readonly log: Pick<Log, "warn">; readonly clock: Pick<Clock, "nowMs"> };
};

const keyOf = (pool: PoolId, dip: DipId): string => `${pool}/${dip}`;

/**
 * Submits the reports of one stream. A report that is refused or lost needs no answer: the next whole one replaces it.
 */
export class HealthReports implements KnownHealth {
  readonly #replica: Replica;
  /** Newest transition of each member that is submitted and not yet applied here. A later report may revert it. */
  readonly #pending = new Map<string, HealthTransition>();
  #reasonsDueMs = -Infinity;

  constructor(replica: Replica) {
    this.#replica = replica;
  }

  has(feature: Feature): boolean {
    return this.#replica.state.has(feature);
  }

  /** Health of the member once the submitted reports are applied. */
  memberHealth(pool: PoolId, dip: DipId): Down | null {
    const pending = this.#pending.get(keyOf(pool, dip));
    if (pending === undefined) return this.#replica.state.memberHealth(pool, dip);
    return pending.healthy ? null : pending;
  }

  /** Submits what a host's report changes in the replicated state. Throws INVALID_ARGUMENT. */
  receive(host: RegisteredHost, report: ananta.v1.HealthReport): void {
    const nowMs = this.#replica.env.clock.nowMs();
    const command = healthCommand(this, host, report, nowMs >= this.#reasonsDueMs);
    const staysDown = (one: HealthTransition): boolean => !one.healthy && !!this.memberHealth(one.poolId, one.dipId);
    if (command?.transitions.some(staysDown) === true) this.#reasonsDueMs = nowMs + REASONS_MS;
    // Submit terms first. Otherwise the reported failure would start a second failover, competing with the host's.
    for (const term of this.has("singleActive") ? poolTerms(report.terms, "health.terms") : []) {
      const adoption = { kind: "adopt-term", hostId: host.hostId, ...term } as const;
      const known = this.#replica.state.activeMember(term.poolId);
      if ((known === null || isLaterTerm(term, known)) && isPlausible(term, known))
        void this.#replica.submit({ origin: null, command: adoption }, DEADLINE_MS);
    }
    if (command !== null) void this.#submit(command);
    if (!this.has("memberCommands")) return;
    for (const one of roleCommands(this.#replica.state, host, report))
      void this.#replica.submit({ origin: null, command: one }, DEADLINE_MS);
  }

  async #submit(command: CommandOf<"report-health">): Promise<void> {
    const replica = this.#replica;
    const transitions = new Map(command.transitions.map((one) => [keyOf(one.poolId, one.dipId), one]));
    for (const [key, transition] of transitions) this.#pending.set(key, transition);
    const result = await replica.submit({ origin: null, command }, DEADLINE_MS);
    // On a timeout, this lagging replica compares reports with its old state until the agent moves to another one.
    if (result.ok) await replica.whenApplied(result.index, DEADLINE_MS).catch(() => undefined);
    else {
      const { code, message } = result;
      replica.env.log.warn("health report not committed", { host: command.hostId, code, message });
    }
    for (const [key, transition] of transitions) if (this.#pending.get(key) === transition) this.#pending.delete(key);
  }
}

/**
 * Returns the command with the differences, or null if there are none. `renewsReasons`: a new reason text of a member
 * that stays down counts as a difference. Throws INVALID_ARGUMENT.
 */
export function healthCommand(
  state: KnownHealth,
  host: RegisteredHost,
  report: ananta.v1.HealthReport,
  renewsReasons = false,
): CommandOf<"report-health"> | null {
  const members = report.members;
  if (members.length > MEMBERS_MAX)
    throw new AnantaError("INVALID_ARGUMENT", `health.members: ${members.length} given; at most ${MEMBERS_MAX}`);
  const transitions = members.flatMap((member, at): readonly HealthTransition[] => {
    const { poolId, dipId, healthy, reason } = member;
    const pool = poolId as PoolId;
    const dip = dipId as DipId;
    if (pool < 1 || dip < 1) throw new AnantaError("INVALID_ARGUMENT", `health.members[${at}]: ids count from 1`);
    const known = state.memberHealth(pool, dip);
    if (healthy) return known === null ? [] : [{ poolId: pool, dipId: dip, healthy, reason: "" }];
    const told = verdictOfNumber(member.verdict);
    if (told === "pending" && !state.has("memberFacts")) return []; // its reason would never be updated
    const verdict = told === null || told === "passing" || !state.has("memberFacts") ? undefined : told;
    const why = reason.slice(0, REASON_CHARACTERS_MAX);
    // `REASONS_MS` does not delay replacing a "host silent" reason, nor the few steps of a promotion.
    const mayRenew = renewsReasons || verdict === "pending";
    const isRenewed = known !== null && (isSilentText(known.reason) || (mayRenew && known.reason !== why));
    if (known !== null && known.verdict === verdict && !isRenewed) return [];
    return [{ poolId: pool, dipId: dip, healthy, reason: why, ...given({ verdict }) }];
  });
  return transitions.length === 0 ? null : { kind: "report-health", ...host, transitions };
}
