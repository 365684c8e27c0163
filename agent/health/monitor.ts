/**
 * [pure] Health state of each checked member. It schedules health checks and evaluates their results (Ananta §3.4.3).
 *
 *     no verdict --first result--> healthy --unhealthyThreshold failures in a row--> unhealthy
 *                                          <--healthyThreshold successes in a row--
 *
 * (M1) A member's first check starts at once. The second comes up to a second early, which spreads the members in time.
 *      Later ones start exactly `intervalSeconds` apart. Checks never overlap. If a port refuses clients, one check per
 *      interval runs early, unless the last check has failed already.
 * (M2) Only consecutive results count: a success ends a series of failures, and a failure ends a series of successes.
 * (M3) Late results do not count: the attempt has timed out, or the check's settings have changed.
 * (M4) The first result of a check decides, except that a member that may be up needs `unhealthyThreshold` failures:
 *      after a change of the check's settings, and after a restart of the agent.
 * (M5) An unhealthy member's kind of failure changes only after `unhealthyThreshold` equal results in a row.
 * (M6) A new member that needs only one success, and fails its HTTP check with a response, is rechecked soon. Its
 *      service may see the same change a moment later than the agent, as kube-proxy does with a node's first pod.
 *
 * A member that has left its pool keeps its flows. Its check continues as a *former* check, until it fails or those
 * flows have ended. Its results are not reported to the Managers.
 *
 * Only health checks decide. Traffic does not, because a UDP service need not answer every datagram, and because
 * clients could otherwise remove a member from its pool. To check a UDP service by its replies, use `protocol: udp`.
 */
import type { DipId, PoolId } from "../../lib/core/brands.js";
import type { Random } from "../../lib/core/random.js";
import type { HealthCheckItem } from "../../lib/dataplane/host-items.js";
import { type BadVerdict, NOT_CHECKED, type HealthVerdict } from "../../lib/dataplane/member-facts.js";

export type HealthCheckOutcome =
  | { readonly ok: true }
  /**
   * `reason` is for operators. `port` is "open" if the service accepted the connection or answered the datagram,
   * "closed" after a reset to the SYN or "port unreachable", and absent if unknown. `isUnasked`: see `CheckOutcome`;
   * a member with this flag must not count as a standby.
   */
  | { readonly ok: false; readonly reason: string; readonly port?: "open" | "closed"; readonly isUnasked?: true };

export interface DueCheck {
  readonly check: HealthCheckItem;
  /** Number of the attempt, for `finished`. */
  readonly attempt: number;
}

export interface MemberName {
  readonly poolId: PoolId;
  readonly dipId: DipId;
}

export interface MemberHealth extends MemberName {
  readonly healthy: boolean;
  readonly verdict: HealthVerdict;
  /** Reason why the member is unhealthy; else empty. */
  readonly reason: string;
}

export type ShownVerdict = Pick<MemberHealth, "verdict" | "reason">;

export interface CheckResult {
  /** False if the member has no health check, as in a pool that no rule uses. The member then counts as passing. */
  readonly isRunning: boolean;
  /** Null: no verdict yet; the Managers may have one from a previous agent process. */
  readonly verdict: HealthVerdict | null;
  /** Reason of the latest failure, except failures that (M4) tolerates. */
  readonly reason: string;
  /** Outcome of the latest check; null: none has ended since `recheck`. */
  readonly last: "success" | "failure" | null;
}

/**
 * Why the monitor sees a member for the first time. "new": it has joined its pool. "inherited": the Managers have a
 * verdict from a previous agent process. "booted": the server has rebooted, so any verdict of the Managers is invalid.
 */
export type MemberOrigin = "new" | "inherited" | "booted";

interface Member {
  check: HealthCheckItem;
  nextMs: number;
  /** Time in ms before which `checkNow` has no effect. */
  earliestMs: number;
  /** Time in ms until which a failed check is repeated early (M6); 0: never. */
  eagerUntilMs: number;
  /** Number of the running attempt (0: none), and its deadline in ms. */
  attempt: number;
  deadlineMs: number;
  /** Number of consecutive results of the same kind: positive for successes, negative for failures. */
  run: number;
  /** Kind of the latest failure, and the number of consecutive ones of this kind. */
  failure: BadVerdict;
  sameFailures: number;
  /** Null: no verdict to report yet. */
  verdict: HealthVerdict | null;
  isInherited: boolean;
  /** True until the check has a result since it was added, changed or restarted. */
  isFirst: boolean;
  failureReason: string;
  /** Reported in place of `verdict`, see `show`. */
  shown: ShownVerdict | null;
  reported: string;
  /** Time in ms at which the member left its pool; null: it is still in the pool. */
  removedMs: number | null;
}

const SECOND_MS = 1_000;
/** Interval and duration in ms of the early rechecks of (M6). kube-proxy may delay a change for a second. */
const EAGER = { intervalMs: 50, forMs: 2_000 };
/** Maximum number of attempts that start with one call of `due`, so that their packets fit into one batch. */
const STARTS_MAX = 64;

const FAILURES = { open: "failing", closed: "closed", unknown: "unanswered" } as const;

export const keyOf = ({ poolId, dipId }: MemberName): string => `${poolId}/${dipId}`;

export class HealthMonitor {
  readonly #members = new Map<string, Member>();
  readonly #random: Random;
  #attempts = 0;

  constructor(random: Random) {
    this.#random = random;
  }

  get size(): number {
    return this.#members.size;
  }

  get hasPending(): boolean {
    return this.#members.values().some(({ verdict, removedMs }) => verdict === "pending" && removedMs === null);
  }

  /** Time in ms at which the next attempt starts; 0 while one runs. */
  get dueMs(): number {
    const times = this.#members.values().map(({ attempt, nextMs }) => (attempt === 0 ? nextMs : 0));
    return times.reduce((first, ms) => Math.min(first, ms), Infinity);
  }

  get hasFormer(): boolean {
    return this.#members.values().some(({ removedMs }) => removedMs !== null);
  }

  /** Replaces this host's checks. Unchanged ones continue. A changed one restarts, and its member keeps its verdict. */
  setChecks(checks: readonly HealthCheckItem[], nowMs: number, origin: MemberOrigin = "new"): void {
    const wanted = new Map(checks.map((check) => [keyOf(check), check]));
    for (const [key, member] of this.#members) if (!wanted.has(key)) member.removedMs ??= nowMs;
    for (const [key, check] of wanted) {
      const member = this.#members.get(key);
      if (member?.removedMs !== null) this.#members.set(key, newMember(check, nowMs, origin));
      else if (JSON.stringify(member.check) !== JSON.stringify(check)) {
        member.check = check;
        restart(member, nowMs);
      }
    }
  }

  /** Deletes the checks of removed members, unless the backend has a flow from before `removedMs`. */
  keepFormer(hasFlowFrom: (dipId: DipId, removedMs: number) => boolean): void {
    for (const [key, { check, removedMs }] of this.#members)
      if (removedMs !== null && !hasFlowFrom(check.dipId, removedMs)) this.#members.delete(key);
  }

  /**
   * Deletes the checks of removed members whose backend fails all of those checks, and returns these backends. A
   * backend that has left two pools, and fails only one check, may still serve the other pool's flows.
   */
  takeFailedFormer(): readonly DipId[] {
    const former = [...this.#members].filter(([, { removedMs }]) => removedMs !== null);
    const alive = new Set(
      former.filter(([, member]) => !isFailure(member.verdict)).map(([, { check }]) => check.dipId),
    );
    const failed = former.filter(([, { check }]) => !alive.has(check.dipId));
    for (const [key] of failed) this.#members.delete(key);
    return failed.map(([, { check }]) => check.dipId);
  }

  /** Returns the attempts that start now. Each ends with `finished`, or here with a timeout. */
  due(nowMs: number): readonly DueCheck[] {
    const starts: DueCheck[] = [];
    for (const member of this.#members.values()) {
      if (member.attempt !== 0 && nowMs >= member.deadlineMs) this.#judge(member, { ok: false, reason: "timed out" });
      if (member.attempt !== 0 || nowMs < member.nextMs || starts.length === STARTS_MAX) continue;
      const { check } = member;
      member.attempt = ++this.#attempts;
      // A command may be queued first, so `HealthCheckRunner` enforces its timeout.
      member.deadlineMs = check.protocol === "command" ? Infinity : nowMs + check.timeoutSeconds * SECOND_MS;
      const intervalMs = check.intervalSeconds * SECOND_MS;
      member.nextMs += intervalMs; // (M1): counted from when it was due, so that delays do not add up
      // After a stall of the process, skip the missed checks instead of running them in a burst.
      if (member.nextMs <= nowMs) member.nextMs = nowMs + intervalMs;
      if (member.isFirst) member.nextMs -= this.#random.below(Math.min(SECOND_MS, intervalMs / 2));
      starts.push({ check, attempt: member.attempt });
    }
    return starts;
  }

  /** Extends the deadlines of running attempts by `ms`. */
  skip(ms: number): void {
    for (const member of this.#members.values()) member.deadlineMs += ms;
  }

  /** Runs the member's next check early: at most once per interval, and not after a failure (M1). */
  checkNow(which: MemberName, nowMs: number): void {
    const member = this.#members.get(keyOf(which));
    if (member === undefined || member.run < 0 || member.attempt !== 0 || nowMs < member.earliestMs) return;
    member.nextMs = nowMs;
    member.earliestMs = nowMs + member.check.intervalSeconds * SECOND_MS;
  }

  /** Restarts the member's check at once, as after a change of its settings. */
  recheck(which: MemberName, nowMs: number): void {
    const member = this.#members.get(keyOf(which));
    if (member !== undefined) restart(member, nowMs);
  }

  resultOf(which: MemberName): CheckResult {
    const member = this.#members.get(keyOf(which));
    if (member?.removedMs !== null) return { isRunning: false, verdict: "passing", reason: "", last: "success" };
    const { verdict, failureReason: reason, run } = member;
    return { isRunning: true, verdict, reason, last: run === 0 ? null : run > 0 ? "success" : "failure" };
  }

  /** Overrides the verdict that is reported for the member; null removes the override. */
  show(which: MemberName, shown: ShownVerdict | null): void {
    const member = this.#members.get(keyOf(which));
    if (member !== undefined) member.shown = shown;
  }

  finished(check: HealthCheckItem, attempt: number, outcome: HealthCheckOutcome): void {
    const member = this.#members.get(keyOf(check));
    if (member?.attempt === attempt) this.#judge(member, outcome); // (M3)
  }

  /** Members with a known state. */
  states(): readonly MemberHealth[] {
    return [...this.#members.values()].flatMap((member) => stateOf(member) ?? []);
  }

  /** Members whose state has changed since the last call. */
  changes(): readonly MemberHealth[] {
    const changed: MemberHealth[] = [];
    for (const member of this.#members.values()) {
      const state = stateOf(member);
      const text = state === null ? "" : `${state.verdict} ${state.reason}`;
      if (text === member.reported) continue;
      member.reported = text;
      if (state !== null) changed.push(state);
    }
    return changed;
  }

  #judge(member: Member, outcome: HealthCheckOutcome): void {
    const { healthyThreshold, unhealthyThreshold } = member.check;
    const { isFirst } = member;
    member.isFirst = false;
    member.attempt = 0;
    member.run = outcome.ok ? Math.max(0, member.run) + 1 : Math.min(0, member.run) - 1; // (M2)
    if (outcome.ok) {
      member.eagerUntilMs = 0;
      if (isFirst || member.run >= healthyThreshold) member.verdict = "passing"; // (M4)
      return;
    }
    const failure = FAILURES[outcome.isUnasked ? "unknown" : (outcome.port ?? "unknown")];
    const againMs = member.deadlineMs - member.check.timeoutSeconds * SECOND_MS + EAGER.intervalMs;
    if (failure === "failing" && againMs < member.eagerUntilMs) member.nextMs = againMs; // (M6)
    member.sameFailures = failure === member.failure ? member.sameFailures + 1 : 1;
    member.failure = failure;
    const mayBeUp = member.verdict === "passing" || (member.verdict === null && member.isInherited);
    if (mayBeUp && -member.run < unhealthyThreshold) return; // (M4)
    member.failureReason = outcome.reason;
    if (!isFailure(member.verdict) || isFirst || member.sameFailures >= unhealthyThreshold) member.verdict = failure; // (M5)
  }
}

const newMember = (check: HealthCheckItem, nowMs: number, origin: MemberOrigin): Member => ({
  check,
  nextMs: nowMs,
  earliestMs: nowMs,
  eagerUntilMs: origin === "new" && check.protocol === "http" && check.healthyThreshold === 1 ? nowMs + EAGER.forMs : 0,
  attempt: 0,
  deadlineMs: 0,
  run: 0,
  failure: "pending",
  sameFailures: 0,
  verdict: origin === "booted" ? "pending" : null,
  isInherited: origin === "inherited",
  isFirst: true,
  failureReason: NOT_CHECKED,
  shown: null,
  reported: "",
  removedMs: null,
});

function restart(member: Member, nowMs: number): void {
  member.nextMs = nowMs;
  member.attempt = 0; // (M3)
  member.run = 0;
  member.isFirst = true;
}

export const isFailure = (verdict: HealthVerdict | null): boolean =>
  verdict !== null && verdict !== "passing" && verdict !== "pending";

function stateOf(member: Member): MemberHealth | null {
  const { check, shown, removedMs } = member;
  const [verdict, reason] = [shown?.verdict ?? member.verdict, shown?.reason ?? member.failureReason];
  if (verdict === null || removedMs !== null) return null;
  const healthy = verdict === "passing";
  return { poolId: check.poolId, dipId: check.dipId, healthy, verdict, reason: healthy ? "" : reason };
}
