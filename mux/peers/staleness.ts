/**
 * [pure] Decides when a MUX that no longer gets updates from the Managers must stop announcing. If its peers have newer
 * state, the Managers work, and this MUX lacks grants and rules. Its own lease does not show that: a MUX that is cut
 * off from all Managers cannot distinguish this from an outage of the Managers.
 *
 *     peer A     index 7 ..... 9 ....... 12 ...        reported every 500 ms
 *     this MUX   index 7 ----- does not change
 *                              |<-- 3 s -->| 9 was not reached: this MUX lags behind A
 *
 * (S1) This MUX lags behind a peer if an index that the peer reported is not in force here 3 s later, and the peer's
 * current status says that it holds its lease and announces. A MUX that is slow, but reaches the index within that
 * time, is not stale.
 * (S2) This MUX withdraws only if it lags behind at least half of the MUXes that should announce. Therefore at least
 * half of them stay: those ahead of the withdrawing MUX with the newest state.
 * (S3) One peer does not outweigh the Managers: while this MUX holds its lease, it must lag behind two peers.
 * (S4) It announces again when it has caught up with those peers, or when they are no longer half of the pool.
 */

/** Position in the log, ordered by epoch and then by index. */
export interface Progress {
  readonly clusterEpoch: number;
  readonly index: number;
}

export const isAhead = (a: Progress, b: Progress): boolean =>
  a.clusterEpoch !== b.clusterEpoch ? a.clusterEpoch > b.clusterEpoch : a.index > b.index;

/** Latest status of a peer. */
export interface PeerStatus extends Progress {
  readonly isLeased: boolean;
  readonly isAnnouncing: boolean;
  /** `vipBit`s of the VIPs that the peer cannot serve. */
  readonly unserved?: readonly number[];
  /** Numbers of the peer's latest lease expiry, and of this MUX's as far as the peer knows (`cover.ts`). */
  readonly lapse: number;
  readonly knownLapse: number;
  readonly heardAtMs: number;
}

/**
 * Time in ms for which a MUX may lag behind a peer before it is stale: thirty times what a change takes to reach all
 * MUXes under load, and about as long as a MUX takes to lose its lease and withdraw.
 */
export const STALE_MS = 3_000;
/** Age in ms at which a peer's status expires. Peers send one every 500 ms. */
export const STATUS_MS = 2_000;

interface PoolFacts {
  readonly own: Progress;
  readonly holdsLease: boolean;
  /** Number of MUXes that should announce, with this one: live, and not drained. */
  readonly poolSize: number;
}

interface Seen {
  status: PeerStatus;
  /** Position that the peer reported at `sinceMs` and that is not in force here yet; null: there is none. */
  ahead: (Progress & { readonly sinceMs: number }) | null;
}

export class Staleness {
  readonly #seen = new Map<number, Seen>();
  #isStale = false;

  /** Stores a status that a peer has sent. Call in the order of sending. */
  received(muxId: number, status: PeerStatus, own: Progress): void {
    const seen = this.#seen.getOrInsert(muxId, { status, ahead: null });
    seen.status = status;
    this.#compare(seen, own);
  }

  /** Excludes a stall of this process of `ms` from the ages of all statuses. */
  skip(ms: number): void {
    for (const seen of this.#seen.values()) {
      seen.status = { ...seen.status, heardAtMs: seen.status.heardAtMs + ms };
      seen.ahead &&= { ...seen.ahead, sinceMs: seen.ahead.sinceMs + ms };
    }
  }

  /** Removes peers that have left the pool. */
  keepOnly(isPeer: (muxId: number) => boolean): void {
    for (const muxId of this.#seen.keys()) if (!isPeer(muxId)) this.#seen.delete(muxId);
  }

  /** Returns the latest status of a peer, or null if it has expired. */
  statusOf(muxId: number, nowMs: number): PeerStatus | null {
    const status = this.#seen.get(muxId)?.status;
    return status === undefined || nowMs - status.heardAtMs > STATUS_MS ? null : status;
  }

  /** True if a peer's latest status has expired. False if it has never sent one. */
  isSilent(muxId: number, nowMs: number): boolean {
    const seen = this.#seen.get(muxId);
    return seen !== undefined && nowMs - seen.status.heardAtMs > STATUS_MS;
  }

  /** Returns true if this MUX is stale. Call with every tick. */
  step({ own, holdsLease, poolSize }: PoolFacts, nowMs: number): boolean {
    let behind = 0;
    let ahead = 0;
    for (const seen of this.#seen.values()) {
      this.#compare(seen, own);
      const { status } = seen;
      if (!status.isLeased || !status.isAnnouncing || nowMs - status.heardAtMs > STATUS_MS) continue;
      if (isAhead(status, own)) ahead++;
      if (seen.ahead !== null && nowMs - seen.ahead.sinceMs > STALE_MS) behind++; // (S1)
    }
    const enough = Math.max(Math.ceil(poolSize / 2), holdsLease ? 2 : 1); // (S2), (S3)
    this.#isStale = (this.#isStale ? ahead : behind) >= enough; // (S4)
    return this.#isStale;
  }

  #compare(seen: Seen, own: Progress): void {
    if (seen.ahead !== null && !isAhead(seen.ahead, own)) seen.ahead = null;
    const { status } = seen;
    if (seen.ahead === null && isAhead(status, own))
      seen.ahead = { clusterEpoch: status.clusterEpoch, index: status.index, sinceMs: status.heardAtMs };
  }
}
