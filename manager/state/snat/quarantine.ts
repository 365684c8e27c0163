/**
 * Quarantine of released ranges before another DIP gets them (RFC 6888 REQ-8). It lasts until its time has passed
 * *and* every live MUX has acknowledged the entry that released them. The queue is in order of that time, and only its
 * head may end.
 */
import type { LogIndex } from "../../../lib/core/brands.js";
import type { PortSpace, Quarantine } from "./port-space.js";

/**
 * Default quarantine: 120 s after last use (RFC 6888 REQ-8 B). With 60 s, a late segment of the last owner could reach
 * the next one.
 */
export const QUARANTINE_MS = 120_000;

/**
 * Quarantine after a release by a Host Agent, which has waited for the end of every flow and of its hold time (RFC 6888
 * REQ-8 A). It keeps two owners apart in the history, whose times are exact to a second.
 */
export const SHORT_QUARANTINE_MS = 5_000;

export class QuarantineQueue {
  #entries: Quarantine[] = [];
  #head = 0;

  /** Adds a quarantine behind all that do not end later. O(1) if none does. */
  push(quarantine: Quarantine): void {
    const { space, endMs } = quarantine;
    let at = this.#entries.length;
    while (at > this.#head && this.#entries[at - 1]!.endMs > endMs) at--; // at > 0
    this.#entries.splice(at, 0, quarantine);
    let before = space.lastQuarantine;
    if (before !== null && before.endMs > endMs) {
      before = null;
      for (let next = space.firstQuarantine; next !== null && next.endMs <= endMs; next = next.nextInSpace)
        before = next;
    }
    quarantine.nextInSpace = before === null ? space.firstQuarantine : before.nextInSpace;
    if (before === null) space.firstQuarantine = quarantine;
    else before.nextInSpace = quarantine;
    if (quarantine.nextInSpace === null) space.lastQuarantine = quarantine;
  }

  peek(): Quarantine | null {
    return this.#entries[this.#head] ?? null;
  }

  shift(): void {
    const quarantine = this.#entries[this.#head];
    if (quarantine === undefined) return;
    this.#head += 1;
    const { space } = quarantine;
    space.firstQuarantine = quarantine.nextInSpace;
    if (space.firstQuarantine === null) space.lastQuarantine = null;
    // Entries are moved only when half of the array is unused, which keeps `shift` O(1) on average. An ended
    // entry must not stay longer: it keeps the port space of a deleted VIP alive.
    if (this.#head * 2 > this.#entries.length) {
      this.#entries = this.#entries.slice(this.#head);
      this.#head = 0;
    }
  }

  /** Removes one range from the queue, wherever it is. It searches the whole queue; used only after a restore. */
  remove(space: PortSpace, range: number): void {
    const rest = [...this].flatMap((entry): Quarantine[] => {
      if (entry.space !== space || range < entry.range || range >= entry.range + entry.count) return [entry];
      const before = { ...entry, count: range - entry.range };
      const after = { ...entry, range: range + 1, count: entry.range + entry.count - range - 1 };
      return [before, after].filter(({ count }) => count > 0);
    });
    for (const entry of this) {
      entry.space.firstQuarantine = null;
      entry.space.lastQuarantine = null;
    }
    this.#entries = [];
    this.#head = 0;
    for (const entry of rest) this.push({ ...entry, nextInSpace: null });
  }

  *[Symbol.iterator](): Iterator<Quarantine> {
    for (let at = this.#head; at < this.#entries.length; at++) yield this.#entries[at]!; // at < length
  }
}

/** True when the head of the queue may end now. `muxEverJoined` false: no MUX ever had the range. */
export function quarantineIsOver(
  quarantine: Quarantine,
  nowMs: number,
  muxSafeIndex: LogIndex,
  muxEverJoined: boolean,
): boolean {
  return nowMs >= quarantine.endMs && (!muxEverJoined || muxSafeIndex >= quarantine.releaseIndex);
}
