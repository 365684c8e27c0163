/**
 * The active member of each pool with `singleActive`.
 *
 *     X serves --X fails, or a switch--> Y waits --X's host has closed its gate, or its time is over--> Y serves
 *
 * The first step increments the epoch (`apply/active-members.ts`). The leader takes the second (`stages/handovers.ts`).
 */
import type { DipId, HostId, LogIndex, PoolId } from "../../lib/core/brands.js";
import type { ActiveTerm, CommandRunFacts } from "../../lib/dataplane/member-facts.js";

export interface ActiveRecord extends ActiveTerm {
  readonly poolId: PoolId;
  /** Host that ran the member when the epoch began, or one of its carriers. */
  readonly hostId: HostId;
  /**
   * Time in ms of the longest lease that may run, of this member or of the one that served last; absent: `LEASE_MS`.
   */
  readonly longestLeaseMs?: number;
  /** Present while the member waits. */
  readonly handover?: Handover;
}

export interface Handover {
  /** Host of the member that served last. */
  readonly from: HostId;
  /** Entry that ended that member's term. */
  readonly index: LogIndex;
  /** Further hosts that carry that member. Absent: none. */
  readonly carriers?: readonly HostId[];
}

/** The latest run of one of the pool's `commands` for a member. */
export interface CommandRun extends CommandRunFacts {
  readonly dipId: DipId;
  /** Incarnation of the host that has numbered it. */
  readonly incarnation: number;
}

export class ActiveTable {
  readonly #byPool = new Map<PoolId, ActiveRecord>();
  readonly #runs = new Map<PoolId, readonly CommandRun[]>();

  /** Null: no member of the pool has been active. */
  get(pool: PoolId): ActiveRecord | null {
    return this.#byPool.get(pool) ?? null;
  }

  put(record: ActiveRecord): void {
    this.#byPool.set(record.poolId, record);
  }

  remove(pool: PoolId): void {
    this.#byPool.delete(pool);
    this.#runs.delete(pool);
  }

  runsOf(pool: PoolId): readonly CommandRun[] {
    return this.#runs.get(pool) ?? [];
  }

  /** The pool must have a record. */
  putRuns(pool: PoolId, runs: readonly CommandRun[]): void {
    this.#runs.set(pool, runs);
  }

  /** All records in order of pool. */
  all(): readonly ActiveRecord[] {
    return [...this.#byPool.values()].sort((a, b) => a.poolId - b.poolId);
  }
}
