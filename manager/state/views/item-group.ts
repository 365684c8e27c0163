/**
 * Items of a view that are recomputed together, for example a VIP and all its rules. `replace` finds the differences.
 * Items are stored without their keys, which are computed again for a comparison, because a site has millions of items.
 */
import { isEqual } from "../../../lib/core/equal.js";

/** Receives the differences. */
export interface ItemSink<Item> {
  /** `before` is the previous item with this key; null: the key is new. */
  put(item: Item, before: Item | null): void;
  remove(item: Item, key: string): void;
}

/** Items that are stored in little memory, and created each time they are read. `isEqual` compares the stored form. */
export interface PackedItems<Item> {
  unpack(): readonly Item[];
}

export type GroupItems<Item> = readonly Item[] | PackedItems<Item>;

const unpacked = <Item>(items: GroupItems<Item>): readonly Item[] => ("unpack" in items ? items.unpack() : items);

export class ItemGroup<Item> {
  #items: GroupItems<Item> = [];
  /** True if packed items have keys in common. Only the first one with a key counts. Null: not known yet. */
  #hasRepeats: boolean | null = false;
  readonly #keyOf: (item: Item) => string;

  constructor(keyOf: (item: Item) => string) {
    this.#keyOf = keyOf;
  }

  /**
   * Makes the group exactly `items`. If two have the same key, the first one counts. Removals are reported before
   * upserts.
   */
  replace(items: GroupItems<Item>, sink: ItemSink<Item>): void {
    if ("unpack" in items && isEqual(items, this.#items)) {
      this.#items = items; // equal, but the new copy may share more memory with other groups
      return;
    }
    const all = unpacked(items);
    const next = this.isEmpty ? this.#fill(all, sink) : this.#update(all, sink);
    this.#hasRepeats = "unpack" in items && next.length < all.length;
    // `slice` leaves out the spare room of an array that has grown: most groups have one item.
    this.#items = "unpack" in items && next.length > 0 ? items : next.slice();
  }

  /** Like `replace` for an empty group, but reports nothing. The items are created when they are first read. */
  load(items: PackedItems<Item>): void {
    this.#items = items;
    this.#hasRepeats = null;
  }

  /** Reports the differences, and returns the items that count. */
  #update(items: readonly Item[], sink: ItemSink<Item>): readonly Item[] {
    const next = new Map<string, Item>();
    for (const item of items) next.getOrInsert(this.#keyOf(item), item);
    const held = new Map<string, Item>();
    for (const before of unpacked(this.#items)) {
      const key = this.#keyOf(before);
      if (held.has(key)) continue;
      held.set(key, before);
      if (!next.has(key)) sink.remove(before, key);
    }
    for (const [key, item] of next) {
      const before = held.get(key);
      if (before !== undefined && isEqual(before, item)) next.set(key, before);
      else sink.put(item, before ?? null);
    }
    return [...next.values()];
  }

  /** Like `update`, for an empty group. */
  #fill(items: readonly Item[], sink: ItemSink<Item>): readonly Item[] {
    const kept = this.#firstOfEach(items);
    for (const item of kept) sink.put(item, null);
    return kept;
  }

  /** Returns the first item with each key: usually `items` itself. */
  #firstOfEach(items: readonly Item[]): readonly Item[] {
    const keys = new Set<string>();
    for (const item of items) keys.add(this.#keyOf(item));
    return keys.size === items.length ? items : items.filter((item) => keys.delete(this.#keyOf(item)));
  }

  get isEmpty(): boolean {
    return !("unpack" in this.#items) && this.#items.length === 0;
  }

  /** Current items. Later replacements do not change the returned ones. */
  values(): readonly Item[] {
    const items = unpacked(this.#items);
    if (this.#hasRepeats === false) return items;
    const first = this.#firstOfEach(items);
    this.#hasRepeats = first.length < items.length;
    return first;
  }
}
