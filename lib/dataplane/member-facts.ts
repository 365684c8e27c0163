/** Facts about the members of a pool, from which `serving-members.ts` decides which get new flows. */
import type { DipId, PoolId } from "../core/brands.js";
import type { ValuesOf } from "../core/field-values.js";
import * as field from "./item-fields.js";

/**
 * Results of a member's health check. Their positions, counted from 1, are their numbers in messages.
 *
 *     passing      its health checks succeed
 *     pending      it has not been checked since it joined, or since its host booted or was silent
 *     failing      its port is open, and the service gives a wrong answer or none
 *     unanswered   nothing is known about its port: the backend is off, or a firewall drops the checks
 *     closed       its backend refuses the connection or the datagram
 */
export const VERDICTS = ["passing", "pending", "failing", "unanswered", "closed"] as const;
export type HealthVerdict = (typeof VERDICTS)[number];
export type BadVerdict = Exclude<HealthVerdict, "passing">;

/** Reason shown to operators while the verdict is "pending". */
export const NOT_CHECKED = "not probed yet";

export const verdictNumber = (verdict: HealthVerdict | null): number =>
  verdict === null ? 0 : VERDICTS.indexOf(verdict) + 1;

/** Returns null for 0, and for the number of a verdict that this build does not know. */
export const verdictOfNumber = (number: number): HealthVerdict | null => VERDICTS[number - 1] ?? null;

/**
 * Administrative states of a member: `adminState` up and down, a drain of the member or of its host, and a drain whose
 * time is over. Their positions, counted from 1, are their numbers in messages.
 */
export const ORDERS = ["up", "down", "drain", "drained"] as const;
export type MemberOrder = (typeof ORDERS)[number];

const BAD_VERDICT: field.Field<BadVerdict | undefined, number> = {
  read(number) {
    const verdict = verdictOfNumber(number) ?? "passing";
    return verdict === "passing" ? undefined : verdict;
  },
  write: verdictNumber,
};

const ORDER: field.Field<MemberOrder | undefined, number> = {
  read: (number) => (number === 0 ? undefined : ORDERS[number - 1]),
  write: (order: MemberOrder) => ORDERS.indexOf(order) + 1,
};

export type MemberFacts = ValuesOf<typeof MEMBER_FACTS>;
export const MEMBER_FACTS = {
  /** Absent: the member's health checks succeed, it has none, or its administrative state overrides them. */
  verdict: BAD_VERDICT,
  order: ORDER,
  /** The member's host does not answer. */
  silent: field.only(true),
  /** The member's host has no route to the clients of one of the pool's VIPs. */
  unrouted: field.only(true),
  /** Position in the failover order, from 1. For pools with one active member, and backups that serve one at a time. */
  rank: field.unlessEmpty(field.number),
};

/** The time in which one member of a pool is the active one. Each change of the member increments the epoch. */
export interface ActiveTerm {
  /** 0, with `dipId` 0: no member has been active yet. */
  readonly epoch: number;
  readonly dipId: DipId;
}

export interface PoolTerm extends ActiveTerm {
  readonly poolId: PoolId;
}

export const MEMBER_ROLES = ["active", "standby"] as const;
export type MemberRole = (typeof MEMBER_ROLES)[number];

/** One run of a pool's `commands` for a member. */
export interface CommandRunFacts {
  /** Sequence number of the run since the agent started, from 1. */
  readonly number: number;
  /** "active" for `promote`, and "standby" for `demote`. */
  readonly role: MemberRole;
  readonly epoch: number;
  readonly command: string;
  /** Why the command failed; empty: it succeeded. */
  readonly reason: string;
  readonly durationMs: number;
}

/** Maximum number of runs in one health report. */
export const REPORTED_RUNS_MAX = 1_024;

/** Returns a text such as "command start-db succeeded in 0.4 s". */
export const runText = (run: Pick<CommandRunFacts, "command" | "reason" | "durationMs">): string =>
  run.reason || `command ${run.command} succeeded in ${(run.durationMs / 1_000).toFixed(1)} s`;

/** True if `a` replaces `b`. Both sides of a network partition may begin the same epoch; the lower id then wins. */
export const isLaterTerm = (a: ActiveTerm, b: ActiveTerm): boolean =>
  a.epoch > b.epoch || (a.epoch === b.epoch && a.dipId < b.dipId);

/** Time in ms after which every lease of this length has ended. The margin covers clock rates 10 % apart. */
export const fenceMsOf = (leaseMs: number): number => leaseMs * 1.1;
