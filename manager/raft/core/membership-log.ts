/**
 * Memberships in the log, by the index of their entries. The newest one applies from the moment it is in the log,
 * committed or not (dissertation §4.1), and no longer applies when its entry is truncated.
 *
 * (K1) The first element is committed or is the initial membership. On a leader at most one element after it is
 * uncommitted.
 */
import { assert } from "../../../lib/core/assert.js";
import type { LogIndex } from "../../../lib/core/brands.js";
import type { Entry, Membership } from "./types.js";

interface Held {
  readonly index: number;
  readonly membership: Membership;
}

export class MembershipLog {
  /** Ascending by index; never empty. */
  #held: Held[];

  /** `index` is 0 for the initial membership, otherwise the index of the snapshot that holds `membership`. */
  constructor(index: LogIndex, membership: Membership) {
    this.#held = [{ index, membership }];
  }

  get inForce(): Membership {
    return this.#last.membership;
  }

  /** Index of the entry with the current membership; 0 for the initial membership. */
  get inForceIndex(): LogIndex {
    return this.#last.index as LogIndex;
  }

  /** Membership that applied at `index`, which must not be before the last compaction. */
  at(index: LogIndex): Membership {
    for (let at = this.#held.length - 1; at > 0; at--) {
      const held = this.#held[at]!; // 0 < at < length
      if (held.index <= index) return held.membership;
    }
    return this.#held[0]!.membership; // never empty
  }

  /** Adds the memberships in `entries`. Returns true if the current membership changed. */
  append(entries: readonly Entry[]): boolean {
    let changed = false;
    for (const { index, membership } of entries) {
      if (membership === undefined || index <= this.#last.index) continue; // already included in the snapshot
      this.#held.push({ index, membership });
      changed = true;
    }
    return changed;
  }

  truncateFrom(index: LogIndex): boolean {
    const before = this.#held.length;
    while (this.#last.index >= index) {
      assert(this.#held.length > 1, "a membership of the snapshot or of the founders is never cut off");
      this.#held.pop();
    }
    return this.#held.length < before;
  }

  compactTo(index: LogIndex): void {
    while (this.#held.length > 1 && this.#held[1]!.index <= index) this.#held.shift(); // length > 1
  }

  restore(index: LogIndex, membership: Membership): void {
    this.#held = [{ index, membership }];
  }

  get #last(): Held {
    return this.#held[this.#held.length - 1]!; // never empty
  }
}
