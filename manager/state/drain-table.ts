/**
 * Drains of pool members: members that get no new flows, and whose open flows are ended after the pool's
 * `drainTimeoutSeconds`. A drain begins with the log entry after which MUXes no longer choose the member: its weight
 * became 0, or it left the pool.
 *
 *     no new flows --timeout--> over: MUXes and its host end the remaining flows
 *
 * For some time, MUXes and hosts still see a former member as ended, so that those that were disconnected learn of it.
 * Then the record is removed.
 */
import type { DipId, PoolId, Port } from "../../lib/core/brands.js";
import { addMember, deleteMember } from "../../lib/core/maps.js";
import { byNumber } from "./order.js";

/**
 * Time in ms that an ended drain stays visible. A MUX or host that was disconnected for longer has lost its flows, or
 * they have been idle as long.
 */
export const DRAIN_SHOWN_MS = 600_000;

export interface Drain {
  readonly poolId: PoolId;
  readonly dipId: DipId;
  /** Cluster time at which MUXes stopped choosing the member. */
  readonly sinceMs: number;
  /** Cluster time at which the member's flows end or ended. */
  readonly endsMs: number;
  readonly isOver: boolean;
  /** Port of a DIP that has left the pool; 0: the rule's port. Null: the DIP is still a member, with weight 0. */
  readonly leftPort: Port | null;
}

export class DrainTable {
  readonly #byPool = new Map<PoolId, Map<DipId, Drain>>();
  /** Pools that the DIP has left and in which it still drains. */
  readonly #leftBy = new Map<DipId, Set<PoolId>>();
  #left = 0;
  /** Cached result of `nextDueMs`. Undefined: not yet computed; null: nothing is due. */
  #nextMs: number | null | undefined = null;

  get(pool: PoolId, dip: DipId): Drain | null {
    return this.#byPool.get(pool)?.get(dip) ?? null;
  }

  /** Drains of a pool, in order of DIP. */
  ofPool(pool: PoolId): readonly Drain[] {
    return [...(this.#byPool.get(pool)?.values() ?? [])].sort((a, b) => a.dipId - b.dipId);
  }

  /** Drains of members that have left the pool, in order of DIP. */
  leftOf(pool: PoolId): readonly Drain[] {
    return this.#byPool.has(pool) ? this.ofPool(pool).filter(({ leftPort }) => leftPort !== null) : [];
  }

  /** Pools that the DIP has left and in which it still drains. */
  poolsLeftBy(dip: DipId): Iterable<PoolId> {
    return this.#leftBy.get(dip) ?? [];
  }

  /** Number of drains of former members, which MUXes hold in addition to the members. */
  get leftCount(): number {
    return this.#left;
  }

  put(drain: Drain): void {
    const { poolId, dipId } = drain;
    this.remove(poolId, dipId);
    this.#byPool.getOrInsertComputed(poolId, () => new Map()).set(dipId, drain);
    if (drain.leftPort !== null) {
      this.#left += 1;
      addMember(this.#leftBy, dipId, poolId);
    }
    this.#nextMs = undefined;
  }

  remove(poolId: PoolId, dipId: DipId): boolean {
    const pool = this.#byPool.get(poolId);
    const drain = pool?.get(dipId);
    if (pool === undefined || drain === undefined) return false;
    pool.delete(dipId);
    if (pool.size === 0) this.#byPool.delete(poolId);
    if (drain.leftPort !== null) {
      this.#left -= 1;
      deleteMember(this.#leftBy, dipId, poolId);
    }
    this.#nextMs = undefined;
    return true;
  }

  /** Drains that must end or be removed by `nowMs`, in order of pool and DIP. */
  due(nowMs: number): readonly Drain[] {
    const next = this.nextDueMs();
    return next === null || next > nowMs ? [] : this.all().filter((drain) => dueMs(drain) <= nowMs);
  }

  nextDueMs(): number | null {
    if (this.#nextMs === undefined) {
      let next = Infinity;
      for (const pool of this.#byPool.values()) for (const drain of pool.values()) next = Math.min(next, dueMs(drain));
      this.#nextMs = next === Infinity ? null : next;
    }
    return this.#nextMs;
  }

  /** All drains in order of pool and DIP. */
  all(): readonly Drain[] {
    return [...this.#byPool.keys()].sort(byNumber).flatMap((pool) => this.ofPool(pool));
  }
}

/** Cluster time at which the drain must end or be removed; Infinity if it has ended and the DIP is still a member. */
const dueMs = ({ isOver, leftPort, endsMs }: Drain): number =>
  !isOver ? endsMs : leftPort === null ? Infinity : endsMs + DRAIN_SHOWN_MS;
