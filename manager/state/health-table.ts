/**
 * Pool members whose health checks fail, or that await their first one. Hosts report only changes, and members that
 * are up are not stored. For a draining member that has left its pool, the last state stays.
 */
import type { DipId, LogIndex, PoolId } from "../../lib/core/brands.js";
import type { BadVerdict } from "../../lib/dataplane/member-facts.js";

export interface DownMember {
  readonly poolId: PoolId;
  readonly dipId: DipId;
  /** Reason given by the health check: "connection refused". */
  readonly reason: string;
  /** Absent below `LEVEL_OF.memberFacts`, and from older agents. An absent verdict counts as "failing". */
  readonly verdict?: BadVerdict;
  readonly sinceMs: number;
  readonly index: LogIndex;
}

/** Larger than any DIP id, and small enough that a pair of ids fits exactly into one number. */
const DIP_IDS = 2 ** 27;

export class HealthTable {
  readonly #down = new Map<number, DownMember>();
  /** Cluster time in ms at which members that are up came back. For display only, and not part of a snapshot. */
  readonly #upSince = new Map<number, number>();

  isDown(pool: PoolId, dip: DipId): boolean {
    return this.#down.has(key(pool, dip));
  }

  get(pool: PoolId, dip: DipId): DownMember | null {
    return this.#down.get(key(pool, dip)) ?? null;
  }

  put(member: DownMember): void {
    const known = key(member.poolId, member.dipId);
    this.#down.set(known, member);
    this.#upSince.delete(known);
  }

  /** Removes the record of a member that has left, or that no longer has a health check. */
  remove(pool: PoolId, dip: DipId): void {
    this.#down.delete(key(pool, dip));
    this.#upSince.delete(key(pool, dip));
  }

  /** Records that the health checks of a member pass again. */
  recover(pool: PoolId, dip: DipId, nowMs: number): void {
    if (this.#down.delete(key(pool, dip))) this.#upSince.set(key(pool, dip), nowMs);
  }

  /**
   * Cluster time in ms at which the member last recovered; null: it is down, or this replica has seen no recovery. A
   * replica that starts from a snapshot sees only later recoveries.
   */
  upSinceMs(pool: PoolId, dip: DipId): number | null {
    return this.#upSince.get(key(pool, dip)) ?? null;
  }

  /** All records in order of (pool, DIP). */
  all(): readonly DownMember[] {
    // sorting numbers is ten times as fast as sorting objects; a hundred thousand members may be down
    const keys = Float64Array.from(this.#down.keys()).sort();
    return Array.from(keys, (known) => this.#down.get(known)!); // `known` is a key of the map
  }
}

const key = (pool: PoolId, dip: DipId): number => pool * DIP_IDS + dip;
