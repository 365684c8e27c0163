/**
 * State, owner and granting entry of each of a space's 8,192 ranges. They are stored in pages. A page exists only while
 * one of its ranges is not free. Most spaces use only a few ranges near their cursor, which passes all pages over time,
 * and a site has thousands of spaces, which would need 100 KiB each at full size.
 */
import type { DipId, LogIndex } from "../../../lib/core/brands.js";
import { END_RANGE } from "./port-ranges.js";

export const RANGE_FREE = 0;
export const RANGE_OWNED = 1;
export const RANGE_QUARANTINED = 2;
export const RANGE_EXCLUDED = 3;
export type RangeState = typeof RANGE_FREE | typeof RANGE_OWNED | typeof RANGE_QUARANTINED | typeof RANGE_EXCLUDED;

const PAGE_BITS = 8;
const PAGE_RANGES = 1 << PAGE_BITS;
const WITHIN = PAGE_RANGES - 1;

interface Page {
  readonly state: Uint8Array;
  /** DIP that owns the range, or last owned it during quarantine; 0: none. */
  readonly owner: Uint32Array;
  /** Log entry that granted the range; 0: none. A float holds every log index exactly. */
  readonly granted: Float64Array;
  /** Number of ranges that are not free. */
  usedCount: number;
}

export class RangeRecords {
  readonly #pages: (Page | null)[] = Array<null>(END_RANGE >>> PAGE_BITS).fill(null);

  stateOf(range: number): RangeState {
    // the cast is safe: only `set` writes `state`
    return (this.#pages[range >>> PAGE_BITS]?.state[range & WITHIN] ?? RANGE_FREE) as RangeState;
  }

  /** Owner, or last owner during quarantine; 0: none. */
  ownerOf(range: number): DipId {
    return (this.#pages[range >>> PAGE_BITS]?.owner[range & WITHIN] ?? 0) as DipId;
  }

  grantedIndexOf(range: number): LogIndex {
    return (this.#pages[range >>> PAGE_BITS]?.granted[range & WITHIN] ?? 0) as LogIndex;
  }

  /** Sets only the state. Owner and grant stay. */
  setState(range: number, state: RangeState): void {
    this.set(range, state, this.ownerOf(range), this.grantedIndexOf(range));
  }

  /** `owner` and `granted` of a free range must be 0. */
  set(range: number, state: RangeState, owner: DipId | 0, granted: LogIndex | 0): void {
    const page = this.#pageOf(range);
    if (page.state[range & WITHIN] !== RANGE_FREE) page.usedCount--;
    if (state !== RANGE_FREE) page.usedCount++;
    page.state[range & WITHIN] = state;
    page.owner[range & WITHIN] = owner;
    page.granted[range & WITHIN] = granted;
    if (page.usedCount === 0) this.#pages[range >>> PAGE_BITS] = null;
  }

  /** First range at or after `range` and below `end` that has a record; `end` if there is none. */
  nextKnown(range: number, end: number): number {
    while (range < end && this.#pages[range >>> PAGE_BITS] === null) range = ((range >>> PAGE_BITS) + 1) << PAGE_BITS;
    return Math.min(range, end);
  }

  copy(): RangeRecords {
    const copy = new RangeRecords();
    this.#pages.forEach((page, at) => {
      if (page === null) return;
      const { state, owner, granted, usedCount } = page;
      copy.#pages[at] = { state: state.slice(), owner: owner.slice(), granted: granted.slice(), usedCount };
    });
    return copy;
  }

  #pageOf(range: number): Page {
    return (this.#pages[range >>> PAGE_BITS] ??= {
      state: new Uint8Array(PAGE_RANGES),
      owner: new Uint32Array(PAGE_RANGES),
      granted: new Float64Array(PAGE_RANGES),
      usedCount: 0,
    });
  }
}
