/**
 * Slow start: the share of a member that has come up rises evenly over the time that its pool sets. Shares are relative
 * to the member that has been up longest, so members that come up together get full shares. A MUX treats the members
 * that are up when it starts as fully warmed up.
 */

/** Share of a member that has finished slow start. Must equal `FULL_SHARE` in `mux-dispatch.h`. */
export const FULL_SHARE = 256;

interface WarmingPool {
  readonly lengthMs: number;
  /** Time in ms for which each member has been up and serving, at most `lengthMs`. */
  readonly agesMs: Map<number, number>;
}

export class SlowStart {
  readonly #pools = new Map<number, WarmingPool>();
  /** Pools with a member that is not warm yet. */
  readonly #warming = new Set<number>();
  #tickedAt: number | null = null;

  /** `up`: ids (`memberIdOf`) of the members that are up and get new flows. `seconds` 0: no slow start. */
  put(poolId: number, seconds: number, up: readonly number[]): void {
    const before = this.#pools.get(poolId);
    this.remove(poolId);
    if (seconds === 0) return;
    const lengthMs = seconds * 1_000;
    const progressOf = (member: number): number => (before ? (before.agesMs.get(member) ?? 0) / before.lengthMs : 1);
    this.#pools.set(poolId, { lengthMs, agesMs: new Map(up.map((member) => [member, progressOf(member) * lengthMs])) });
    this.#warming.add(poolId);
  }

  remove(poolId: number): void {
    this.#pools.delete(poolId);
    this.#warming.delete(poolId);
  }

  /** Returns the pools whose shares have changed. */
  tick(now: number): readonly number[] {
    const passedMs = (now - (this.#tickedAt ?? now)) | 0;
    this.#tickedAt = now;
    const changed = [...this.#warming];
    for (const poolId of changed) {
      const { lengthMs, agesMs } = this.#pools.get(poolId)!; // `#warming` is a subset of `#pools`
      for (const [member, ageMs] of agesMs) agesMs.set(member, Math.min(lengthMs, ageMs + passedMs));
      if (Math.min(...agesMs.values()) >= lengthMs) this.#warming.delete(poolId);
    }
    return changed;
  }

  /** Returns the share of each member, 1 to `FULL_SHARE`. */
  sharesIn(poolId: number): (member: number) => number {
    const agesMs = this.#pools.get(poolId)?.agesMs;
    const oldestMs = Math.max(0, ...(agesMs?.values() ?? []));
    if (agesMs === undefined || oldestMs === 0) return () => FULL_SHARE;
    return (member) => Math.max(1, Math.round((FULL_SHARE * (agesMs.get(member) ?? 0)) / oldestMs));
  }
}
