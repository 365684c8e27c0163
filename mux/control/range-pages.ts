/**
 * [pure] Owners of SNAT ranges in pages of 256, for the copy of the view on disk. Grants arrive by the thousand in a
 * second and are neighbours within their VIP, so they change few pages. A page has four bytes for each range: the id of
 * its DIP, little-endian, or 0.
 */
import type { DipId } from "../../lib/core/brands.js";
import { type MuxSnatItem, rangeOfStoreKey } from "../../lib/dataplane/mux-items.js";

const PAGE_RANGES = 256;
const OWNER_BYTES = 4;

export class RangePages {
  /** Pages by number. Only pages that have an owner, or a change that `takeChanged` has not yielded yet. */
  readonly #pages = new Map<number, DataView>();
  readonly #changed = new Set<number>();

  /** `key`: the range's `muxStoreKey`. */
  set(key: number, owner: DipId | 0): void {
    const number = Math.floor(key / PAGE_RANGES);
    let page = this.#pages.get(number);
    if (page === undefined) this.#pages.set(number, (page = new DataView(new ArrayBuffer(PAGE_RANGES * OWNER_BYTES))));
    page.setUint32((key % PAGE_RANGES) * OWNER_BYTES, owner, true);
    this.#changed.add(number);
  }

  /** Yields number and bytes of each page that has changed since the last call; null: the page has no owner left. */
  *takeChanged(): Iterable<readonly [number, Uint8Array | null]> {
    for (const number of this.#changed) {
      this.#changed.delete(number);
      const bytes = new Uint8Array(this.#pages.get(number)!.buffer); // `set` has created the page
      const isEmpty = bytes.every((byte) => byte === 0);
      if (isEmpty) this.#pages.delete(number);
      yield [number, isEmpty ? null : bytes.slice()];
    }
  }
}

/** Yields the ranges of a page from `takeChanged`. */
export function* rangesOfPage(number: number, bytes: Uint8Array): Iterable<MuxSnatItem> {
  const page = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  for (let at = 0; (at + 1) * OWNER_BYTES <= bytes.length; at++) {
    const owner = page.getUint32(at * OWNER_BYTES, true);
    if (owner !== 0) yield rangeOfStoreKey(number * PAGE_RANGES + at, owner as DipId);
  }
}
