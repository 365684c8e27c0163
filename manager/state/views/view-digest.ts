/**
 * Digest of a view, updated from its changes, but only while it is requested: hashing a port range costs more than
 * granting it, and a replica that serves no MUX is never asked for the digest.
 *
 * The digest is an XOR, so adding and removing an item are the same *step*. Steps are queued, in any order, and two
 * steps with the same item cancel out. Of a pool that changed ten times, only the first and last version are hashed.
 *
 *     known --too many steps without a request--> stale --a pass begins--> counting --it ends--> known
 *
 * During a pass over a captured view, later steps are collected separately and added to its result.
 */
import { type Digest, EMPTY_DIGEST, digestOf, digestOfRange, xorDigests } from "../../../lib/dataplane/digest.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import type { MuxItem } from "../../../lib/dataplane/mux-items.js";

/** Number of queued steps that are hashed together: about 2 ms of work. */
const WAITING_MAX = 4_096;
/** Number of times that queued steps are hashed without a request for the digest: a minute at 4,000 grants/s. */
const UNREQUESTED_MAX = 64;

export class ViewDigest<Item extends MuxItem | HostItem> {
  #digest: Digest = EMPTY_DIGEST;
  #waiting: Item[] = [];
  #unrequested = 0;
  /** True when steps were dropped and the digest must be computed from all items. */
  #isStale = false;
  /** Token of the running pass; null: none. Until the pass ends, `#digest` covers only the steps since its start. */
  #count: object | null = null;
  readonly #keyOf: (item: Item) => string;

  /** `isWanted` is false for views whose digest is usually never requested. The first request then reads all items. */
  constructor(keyOf: (item: Item) => string, isWanted: boolean) {
    this.#keyOf = keyOf;
    this.#isStale = !isWanted;
  }

  put(item: Item, before: Item | null): void {
    if (before !== null) this.#step(before);
    this.#step(item);
  }

  remove(item: Item): void {
    this.#step(item);
  }

  /** Returns null when only a pass over all items can compute the digest. */
  known(): Digest | null {
    this.#unrequested = 0;
    if (this.#isStale || this.#count !== null) return null;
    this.#settle();
    return this.#digest;
  }

  /** `items` returns the whole view. It is read only if necessary. */
  value(items: () => Iterable<Item>): Digest {
    const known = this.known();
    if (known !== null) return known;
    this.#restart(null);
    for (const item of items()) this.#add(item);
    return this.#digest;
  }

  /** Begins a pass over all items, and returns its token; null: none is needed. A new pass cancels earlier ones. */
  beginCount(): object | null {
    if (this.known() !== null) return null;
    const count = {};
    this.#restart(count);
    return count;
  }

  counted(count: object, digest: Digest): void {
    if (this.#count !== count) return;
    this.#count = null;
    this.#digest = xorDigests(this.#digest, digest);
  }

  /** Discards the digest, so that the next request computes it from all items. */
  forget(): void {
    this.#restart(null);
    this.#isStale = true;
  }

  #restart(count: object | null): void {
    this.#digest = EMPTY_DIGEST;
    this.#waiting = [];
    this.#isStale = false;
    this.#count = count;
  }

  #step(item: Item): void {
    if (this.#isStale) return;
    this.#waiting.push(item);
    if (this.#waiting.length < WAITING_MAX) return;
    if (++this.#unrequested <= UNREQUESTED_MAX) this.#settle();
    else this.forget();
  }

  #settle(): void {
    const large = new Set<Item>();
    for (const item of this.#waiting) {
      if (item.kind !== "pool" && item.kind !== "table") this.#add(item);
      else if (!large.delete(item)) large.add(item);
    }
    for (const item of large) this.#add(item);
    this.#waiting = [];
  }

  #add(item: Item): void {
    this.#digest = xorDigests(this.#digest, digestOfRange(item) ?? digestOf(this.#keyOf(item), item));
  }
}
