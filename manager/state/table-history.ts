/**
 * History of the members that received a pool's new flows: the sets from which its Maglev tables were built, the newest
 * first. A host that gets a segment without state uses it to find the earlier owners of the flow's slot (second
 * chance). The history is replicated, because a host that is new in a pool also needs it.
 *
 * Invariants
 * (T1) The first sets are those that MUXes use now or after the next activation. Adding them again changes nothing.
 * (T2) A set occurs once. A set that returns, for example with a member that flaps, moves to the front. The order in
 * which the owners of a slot last owned it stays the same.
 */
import type { DipId, PoolId } from "../../lib/core/brands.js";
import { addMember, deleteMember } from "../../lib/core/maps.js";
import type { TableMember } from "../../lib/dataplane/host-items.js";

/**
 * Maximum number of sets per pool. A flow whose owner is in none of them ends if it also loses its MUX. The hosts need
 * 2 bytes of memory per slot and set.
 */
export const TABLES_MAX = 32;

/** Members in order of dipId; every weight is above 0. Never empty. */
type MemberSet = readonly TableMember[];

/** All that a Maglev table is built from. Equal members with another capacity count as another set. */
export interface MemberTable {
  /** See `pool-capacity`. */
  readonly capacity: number;
  readonly members: MemberSet;
}

export interface NotedTable extends MemberTable {
  readonly revision: number;
}

export interface PoolTables {
  readonly poolId: PoolId;
  readonly nextRevision: number;
  /** Member sets of the pool's Maglev tables, the newest first. */
  readonly tables: readonly NotedTable[];
}

/** Read-only part of the history. */
export type TableReadings = Pick<TableHistory, "tablesOf" | "poolsOf" | "owners">;

export class TableHistory {
  readonly #pools = new Map<PoolId, PoolTables>();
  /** Number of the pool's sets that contain each owner. */
  readonly #ownersByPool = new Map<PoolId, Map<DipId, number>>();
  readonly #poolsByDip = new Map<DipId, Set<PoolId>>();

  /** Sets of a pool, the newest first. */
  tablesOf(pool: PoolId): readonly NotedTable[] {
    return this.#pools.get(pool)?.tables ?? [];
  }

  /** Pools in which the DIP owns slots or did. */
  poolsOf(dip: DipId): Iterable<PoolId> {
    return this.#poolsByDip.get(dip) ?? [];
  }

  /** DIPs in any of the pool's sets. */
  owners(pool: PoolId): Iterable<DipId> {
    return this.#ownersByPool.get(pool)?.keys() ?? [];
  }

  /** All histories in order of pool. */
  all(): readonly PoolTables[] {
    return [...this.#pools.values()].sort((a, b) => a.poolId - b.poolId);
  }

  /** Moves the sets to the front, in their order (T1, T2). */
  note(poolId: PoolId, sets: readonly MemberTable[]): void {
    const wanted = sets.filter(
      (set, at) => set.members.length > 0 && !sets.slice(0, at).some((other) => isSame(other, set)),
    );
    const before = this.tablesOf(poolId);
    if (wanted.every((set, at) => before[at] !== undefined && isSame(set, before[at]))) return;
    let nextRevision = this.#pools.get(poolId)?.nextRevision ?? 1;
    let newest = before[0]?.members ?? [];
    const front = [...wanted].reverse().map((set): NotedTable => {
      newest = before.find((noted) => isSame(set, noted))?.members ?? sharing(set.members, newest);
      return { revision: nextRevision++, capacity: set.capacity, members: newest };
    });
    const rest = before.filter((noted) => !wanted.some((set) => isSame(set, noted)));
    this.#replace({ poolId, nextRevision, tables: [...front.reverse(), ...rest].slice(0, TABLES_MAX) });
  }

  /** Replaces the sets of a pool. */
  put(pool: PoolTables): void {
    let older: MemberSet = [];
    const tables = [...pool.tables].reverse().map(({ revision, capacity, members }): NotedTable => {
      older = sharing(members, older);
      return { revision, capacity, members: older };
    });
    this.#replace({ ...pool, tables: tables.reverse() });
  }

  remove(poolId: PoolId): void {
    this.#replace({ poolId, nextRevision: 1, tables: [] });
    this.#pools.delete(poolId);
    this.#ownersByPool.delete(poolId);
  }

  /** Replaces the sets and updates the owners. Only added and removed sets cost time. */
  #replace(pool: PoolTables): void {
    const { poolId } = pool;
    const left = new Set(this.tablesOf(poolId).map(({ members }) => members));
    const owners = this.#ownersByPool.getOrInsertComputed(poolId, () => new Map<DipId, number>());
    this.#pools.set(poolId, pool);
    for (const { members } of pool.tables) if (!left.delete(members)) this.#count(poolId, owners, members);
    for (const members of left) this.#discount(poolId, owners, members);
  }

  #count(poolId: PoolId, owners: Map<DipId, number>, set: MemberSet): void {
    for (const { dipId } of set) {
      const sets = owners.get(dipId) ?? 0;
      owners.set(dipId, sets + 1);
      if (sets === 0) addMember(this.#poolsByDip, dipId, poolId);
    }
  }

  #discount(poolId: PoolId, owners: Map<DipId, number>, set: MemberSet): void {
    for (const { dipId } of set) {
      const sets = owners.get(dipId) ?? 0;
      if (sets > 1) {
        owners.set(dipId, sets - 1);
        continue;
      }
      owners.delete(dipId);
      deleteMember(this.#poolsByDip, dipId, poolId);
    }
  }
}

const isSameMember = (a: TableMember, b: TableMember | undefined): boolean =>
  a === b || (a.dipId === b?.dipId && a.weight === b.weight);

const isSame = (a: MemberTable, b: MemberTable): boolean =>
  a.capacity === b.capacity &&
  a.members.length === b.members.length &&
  a.members.every((member, at) => isSameMember(member, b.members[at]));

/**
 * Returns the set with equal member objects replaced by those of `other`, to save memory: a pool's sets mostly differ
 * in one member.
 */
function sharing(set: MemberSet, other: MemberSet): MemberSet {
  let at = 0;
  return set.map((member) => {
    while (at < other.length && other[at]!.dipId < member.dipId) at++; // both are in order of dipId
    const same = other[at];
    return isSameMember(member, same) && same !== undefined ? same : member;
  });
}
