/**
 * Tells whether a follower's link to the leader works. Heartbeats alone do not show that: they arrive also while a
 * large request is stuck on its way to the leader. So each heartbeat has the number of messages the leader received.
 */
export class LinkHealth {
  /** Time in ms up to which the link has worked, or at which the leader became known. Null: there is no leader. */
  #workedAtMs: number | null = null;
  #sentCount = 0;
  /** Sequence number of the message whose receipt the leader must confirm next; 0: none. */
  #awaited = 0;

  follow(hasLeader: boolean, nowMs: number): void {
    this.#workedAtMs = hasLeader ? nowMs : null;
  }

  opened(): void {
    this.#sentCount = this.#awaited = 0;
  }

  sent(): void {
    this.#sentCount++;
    this.#awaited ||= this.#sentCount;
  }

  /** Records a heartbeat. `received`: number of messages that the leader got; a leader of release 0.4.0 sends 0. */
  beat(received: number, nowMs: number): void {
    if (received > 0 && received < this.#awaited) return;
    this.#workedAtMs = nowMs;
    this.#awaited = received < this.#sentCount ? this.#sentCount : 0;
  }

  /** Time in ms since the link last worked. It stays below a second while all is well. */
  troubleMs(nowMs: number): number {
    return nowMs - (this.#workedAtMs ?? nowMs);
  }
}
