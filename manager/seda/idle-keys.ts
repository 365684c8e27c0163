/**
 * [pure] Remembers which keys had no backlog when they were last served. While there is such a key, those with a
 * backlog leave it some processor time (stage.ts, 6).
 */

/** Time in ms for which a key counts after it was served. Host Agents under load request ports about once a second. */
const RECENT_MS = 5_000;

interface Served {
  readonly key: string;
  readonly atMs: number;
}

export class IdleKeys {
  /** The two keys without a backlog that were served last. One of them differs from any given key. */
  #newest: Served | null = null;
  #second: Served | null = null;

  /** Call it when all waiting events of the key were taken. */
  emptied(key: string, nowMs: number): void {
    if (this.#newest !== null && this.#newest.key !== key) this.#second = this.#newest;
    this.#newest = { key, atMs: nowMs };
  }

  /** True if another key than `key` was served recently and had no backlog. */
  hasOther(key: string, nowMs: number): boolean {
    return [this.#newest, this.#second].some(
      (served) => served !== null && served.key !== key && nowMs - served.atMs < RECENT_MS,
    );
  }
}
