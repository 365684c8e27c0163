/**
 * [pure] Tracks which keys (tenants) had no backlog when they were last served. While there is one, keys with a backlog
 * pause between batches to leave it processor time (stage.ts, 6).
 */

/** Time in ms for which a key counts after it was served. Host Agents under load request ports about once a second. */
const RECENT_MS = 5_000;

interface Served {
  readonly key: string;
  readonly atMs: number;
}

export class IdleKeys {
  /** The last two distinct keys served without a backlog. Two suffice to find one other than a given key. */
  #newest: Served | null = null;
  #second: Served | null = null;

  /** Records that the key's last waiting event was dequeued. */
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
