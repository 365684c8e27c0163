/**
 * The active member of each pool with `singleActive`.
 *
 *     X serves --X fails, or a switch--> Y waits --X's host has closed its gate, or the wait expires--> Y serves
 *
 * The first step begins a new *term*, with the next epoch (`apply/active-members.ts`). The leader commits the second
 * step (`stages/handovers.ts`). A gate is the host's filter that drops the packets for a member that is not active.
 */
import type { DipId, HostId, LogIndex, PoolId } from "../../lib/core/brands.js";
import type { ActiveTerm, CommandRunFacts } from "../../lib/dataplane/member-facts.js";

export interface ActiveRecord extends ActiveTerm {
  readonly poolId: PoolId;
  /** Host that ran the member when the epoch began. For an agentless member: its own host, else one of its carriers. */
  readonly hostId: HostId;
  /** Duration in ms of the longest lease that this member or its predecessor may still hold. Absent: `LEASE_MS`. */
  readonly longestLeaseMs?: number;
  /** Present while the member waits for its predecessor to stop serving. */
  readonly handover?: Handover;
}

export interface Handover {
  /** Host of the member that served last. */
  readonly from: HostId;
  /** Log entry that ended the previous member's term. */
  readonly index: LogIndex;
  /** Further carriers of the previous member, if it is agentless. Absent: none. */
  readonly carriers?: readonly HostId[];
}

/** The latest run of one of the pool's `commands` for a member. */
export interface CommandRun extends CommandRunFacts {
  readonly dipId: DipId;
  /** Host that reported the run, and its incarnation. Run numbers restart when either changes. */
  readonly hostId: HostId;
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

  /** Replaces the pool's latest command runs. The pool must have an `ActiveRecord`. */
  putRuns(pool: PoolId, runs: readonly CommandRun[]): void {
    this.#runs.set(pool, runs);
  }

  /** All records in order of pool. */
  all(): readonly ActiveRecord[] {
    return [...this.#byPool.values()].sort((a, b) => a.poolId - b.poolId);
  }
}
