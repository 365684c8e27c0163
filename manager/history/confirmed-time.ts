/**
 * Wall clock time by which old history is deleted: the lowest time in the log entries of the last hour or more. One
 * leader whose clock is ahead therefore cannot make replicas delete their history.
 */
const WINDOW_MS = 3_600_000;

interface Window {
  readonly beganMs: number;
  lowestMs: number;
}

export class ConfirmedTime {
  #current: Window | null = null;
  #previous: Window | null = null;

  /** Records the wall clock time of an entry. `nowMs` is this replica's monotonic time. */
  note(wallMs: number, nowMs: number): void {
    if (this.#current === null || nowMs - this.#current.beganMs >= WINDOW_MS) {
      this.#previous = this.#current;
      this.#current = { beganMs: nowMs, lowestMs: wallMs };
    }
    this.#current.lowestMs = Math.min(this.#current.lowestMs, wallMs);
  }

  /** Confirmed wall clock time in ms; null during the first hour after a start. */
  get wallMs(): number | null {
    if (this.#current === null || this.#previous === null) return null;
    return Math.min(this.#current.lowestMs, this.#previous.lowestMs);
  }
}
