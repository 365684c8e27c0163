/**
 * A complete view at one log index, returned in parts while later entries change the original. Reading it also computes
 * its digest. Call `end` also if the rest is not needed.
 */
import { type Digest, EMPTY_DIGEST, digestOf, formatDigest, xorDigests } from "../../../lib/dataplane/digest.js";
import type { LogIndex } from "../../../lib/core/brands.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import type { MuxItem } from "../../../lib/dataplane/mux-items.js";
import { itemBytes } from "./item-bytes.js";

/** Maximum encoded bytes of one part: a few milliseconds of work here, and some more at the receiver. */
const PART_BYTES = 100_000;
/** Minimum number of bytes that an item counts towards `PART_BYTES`: shorter items are no less work. */
const ITEM_BYTES_MIN = 50;

/**
 * Number of bytes that an item counts towards `PART_BYTES`. A pool counts at least `ITEM_BYTES_MIN` for each possible
 * member, because a MUX must build its Maglev table with 100 slots per member.
 */
const costOf = (item: MuxItem | HostItem): number =>
  Math.max(itemBytes(item), ITEM_BYTES_MIN * (item.kind === "pool" ? 1 + item.maxMembers : 1));

interface CapturedItems<Item> {
  readonly index: LogIndex;
  readonly keyOf: (item: Item) => string;
  /** The view's items, in groups of any size. Later changes of the view do not affect them. */
  readonly groups: Iterator<Iterable<Item>, void>;
  /** Called when all items were returned. */
  readonly counted?: (digest: Digest) => void;
  readonly ended?: () => void;
}

export class ViewCapture<Item extends MuxItem | HostItem> {
  readonly #source: CapturedItems<Item>;
  readonly #items: Iterator<Item, void>;
  #sum = EMPTY_DIGEST;
  #isOver = false;

  constructor(source: CapturedItems<Item>) {
    this.#source = source;
    this.#items = itemsOf(source.groups);
  }

  get index(): LogIndex {
    return this.#source.index;
  }

  /** Returns the next part with at least one item; null: there is none. */
  next(): readonly Item[] | null {
    if (this.#isOver) return null;
    const part: Item[] = [];
    for (let cost = 0; cost < PART_BYTES;) {
      const { value: item, done } = this.#items.next();
      if (done === true) {
        this.#source.counted?.(this.#sum);
        this.end();
        break;
      }
      this.#sum = xorDigests(this.#sum, digestOf(this.#source.keyOf(item), item));
      part.push(item);
      cost += costOf(item);
    }
    return part.length === 0 ? null : part;
  }

  /** Digest of the whole view, once `next` has returned null. */
  digest(): string {
    return formatDigest(this.#sum);
  }

  /** Ends the capture. Safe to call twice. */
  end(): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#source.ended?.();
  }
}

function* itemsOf<Item>(groups: Iterator<Iterable<Item>, void>): Generator<Item, void> {
  for (let group = groups.next(); group.done !== true; group = groups.next()) yield* group.value;
}
