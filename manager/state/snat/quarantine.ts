/**
 * Quarantine of released ranges before another DIP gets them (RFC 6888 REQ-8). It lasts until 120 s of cluster time
 * have passed *and* every live MUX has acknowledged the entry that released them. Both cluster time and log index only
 * grow, so the queue is first in, first out for both conditions: if its head cannot end, nothing behind it can.
 */
import type { LogIndex } from "../../../lib/core/brands.js";
import type { PortSpace, Quarantine } from "./port-space.js";

/**
 * RFC 6888 REQ-8 B: 120 s after last use. With half of it, a late segment of the last owner could reach the next one.
 */
export const QUARANTINE_MS = 120_000;

export class QuarantineQueue {
  #entries: Quarantine[] = [];
  #head = 0;

  /** Appends a quarantine. `releasedAtMs` and `releaseIndex` must not be lower than those of any earlier one. */
  push(quarantine: Quarantine): void {
    this.#entries.push(quarantine);
    const { space } = quarantine;
    if (space.lastQuarantine === null) space.firstQuarantine = quarantine;
    else space.lastQuarantine.nextInSpace = quarantine;
    space.lastQuarantine = quarantine;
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
    // Entries are moved only when half of the array is unused, which keeps `shift` O(1) on average.
    if (this.#head > 1024 && this.#head * 2 > this.#entries.length) {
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
  return (
    nowMs >= quarantine.releasedAtMs + QUARANTINE_MS && (!muxEverJoined || muxSafeIndex >= quarantine.releaseIndex)
  );
}
