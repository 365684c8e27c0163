/**
 * Members that this MUX avoids by its own knowledge, because the Managers may be slow or gone (`mux/hosts`). A pool is
 * stored as the Managers would send it if they knew the same. MUXes with the same knowledge therefore have the same
 * Maglev table, and it does not change again when the Managers agree.
 *
 * (V1) Avoidance never leaves a pool without a member for new flows. The fault may be this MUX's, or a host only busy.
 */
import { MEMBER_DOWN, MEMBER_DRAINING, MEMBER_UP, type MuxPoolItem } from "../../lib/dataplane/mux-items.js";
import { servingMembers } from "../../lib/dataplane/serving-members.js";

export interface Avoided {
  readonly silentHosts: ReadonlySet<number>;
  /** Members whose agent reports them as down, by `memberKey`. */
  readonly downMembers: ReadonlySet<string>;
}

/** The host is part of the key, so that a host can report only its own machines. */
export const memberKey = (hostId: number, poolId: number, dipId: number): string => `${hostId} ${poolId} ${dipId}`;

export class AvoidedMembers {
  avoided: Avoided = { silentHosts: new Set(), downMembers: new Set() };
  readonly #hostOf: (dipId: number) => number;
  /** Pools as the Managers sent them, and as they are stored. */
  readonly #pools = new Map<number, { readonly sent: MuxPoolItem; readonly stored: MuxPoolItem }>();

  constructor(hostOf: (dipId: number) => number) {
    this.#hostOf = hostOf;
  }

  get isEmpty(): boolean {
    return this.avoided.silentHosts.size === 0 && this.avoided.downMembers.size === 0;
  }

  /** Returns the pool in the form in which it is to be stored. */
  put(sent: MuxPoolItem): MuxPoolItem {
    const stored = this.#without(sent);
    this.#pools.set(sent.poolId, { sent, stored });
    return stored;
  }

  remove(poolId: number): void {
    this.#pools.delete(poolId);
  }

  /** Returns the pools that must be stored again, as the Managers sent them. */
  outdated(): readonly MuxPoolItem[] {
    return [...this.#pools.values()].flatMap(({ sent, stored }) => {
      const wanted = this.#without(sent);
      const isSame = wanted === stored || wanted.members.every(({ state }, at) => state === stored.members[at]?.state);
      return isSame ? [] : sent;
    });
  }

  #without(pool: MuxPoolItem): MuxPoolItem {
    if (this.isEmpty) return pool;
    const { silentHosts, downMembers } = this.avoided;
    // Members that are down get flows with `failOpen` when none is up, and lose open ones with `resetOnProbeDown`.
    const silentState = pool.failOpen === true || pool.resetOnProbeDown === true ? MEMBER_DRAINING : MEMBER_DOWN;
    const members = pool.members.map((member): typeof member => {
      if ((member.state ?? MEMBER_UP) !== MEMBER_UP) return member;
      const hostId = this.#hostOf(member.dipId);
      if (silentHosts.has(hostId)) return { ...member, state: silentState };
      const isDown = downMembers.size > 0 && downMembers.has(memberKey(hostId, pool.poolId, member.dipId));
      return isDown ? { ...member, state: MEMBER_DOWN } : member;
    });
    const reduced = { ...pool, members };
    return servingMembers(reduced).length === 0 ? pool : reduced; // (V1)
  }
}
