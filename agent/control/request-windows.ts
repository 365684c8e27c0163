/**
 * [pure] Windows of one stream to a replica, as the sender knows them: for each tenant, the number of SNAT requests
 * that may be unanswered (`SnatWindow` in proto/ananta/v1/agent.proto). The replica chooses the sizes.
 *
 * (W1) A sender whose window is too small requests a larger one once, and again if it needs more or the window changes.
 *      The replica may forget that request while the window is open, so a closed window would otherwise stay closed.
 */

/** Largest window that a replica gives. */
const SIZE_MAX = 64;

export interface WindowSize {
  readonly tenant: string;
  readonly size: number;
}

export class RequestWindows {
  readonly #initialSize: number;
  /** Window sizes that differ from the initial one, by tenant. */
  readonly #sizes = new Map<string, number>();
  /** Window sizes already requested from the replica, by tenant (W1). */
  readonly #asked = new Map<string, number>();

  /** `initialSize` 0: the replica has no windows. */
  constructor(initialSize: number) {
    this.#initialSize = initialSize === 0 ? Infinity : initialSize;
  }

  sizeOf(tenant: string): number {
    return this.#sizes.get(tenant) ?? this.#initialSize;
  }

  resize(windows: readonly WindowSize[]): void {
    for (const { tenant, size } of windows) {
      if (size === this.#initialSize) this.#sizes.delete(tenant);
      else this.#sizes.set(tenant, size);
      this.#asked.delete(tenant);
    }
  }

  /**
   * Returns the windows to ask for now (W1). `backlogs`: number of sent and unsent requests of each tenant that has
   * unsent ones.
   */
  wanted(backlogs: ReadonlyMap<string, number>): WindowSize[] {
    for (const tenant of this.#asked.keys()) if (!backlogs.has(tenant)) this.#asked.delete(tenant);
    const wanted: WindowSize[] = [];
    for (const [tenant, count] of backlogs) {
      const size = Math.min(count, SIZE_MAX);
      if (size <= Math.max(this.sizeOf(tenant), this.#asked.get(tenant) ?? 0)) continue;
      this.#asked.set(tenant, size);
      wanted.push({ tenant, size });
    }
    return wanted;
  }
}
