/**
 * One view as its receiver has it: groups of configuration items, a digest over everything, and the changes since they
 * were last taken. Port ranges are also items of the view, but the allocator stores them; `rangePut` and `rangeRemoved`
 * only report their changes.
 */
import type { Digest } from "../../../lib/dataplane/digest.js";
import type { HostItem } from "../../../lib/dataplane/host-items.js";
import type { MuxItem } from "../../../lib/dataplane/mux-items.js";
import { type GroupItems, ItemGroup, type ItemSink, type PackedItems } from "./item-group.js";
import { ViewDigest } from "./view-digest.js";

export type ViewChange<Item> =
  | { readonly op: "upsert"; readonly item: Item }
  | { readonly op: "remove"; readonly key: string };

export class View<Item extends MuxItem | HostItem> implements ItemSink<Item> {
  readonly #groups = new Map<string, ItemGroup<Item>>();
  readonly #viewDigest: ViewDigest<Item>;
  readonly #keyOf: (item: Item) => string;
  #changes: ViewChange<Item>[] = [];

  /** `digestIsWanted`: see `ViewDigest`. */
  constructor(keyOf: (item: Item) => string, digestIsWanted = true) {
    this.#keyOf = keyOf;
    this.#viewDigest = new ViewDigest(keyOf, digestIsWanted);
  }

  /** Makes the items of a group exactly `items`. */
  replaceGroup(name: string, items: GroupItems<Item>): void {
    let group = this.#groups.get(name);
    if (group === undefined) {
      if (Array.isArray(items) && items.length === 0) return;
      group = new ItemGroup(this.#keyOf);
      this.#groups.set(name, group);
    }
    group.replace(items, this);
    if (group.isEmpty) this.#groups.delete(name);
  }

  /** Adds a group while the view is rebuilt. Its items do not count as changes, and are not created yet. */
  load(name: string, items: PackedItems<Item>): void {
    const group = new ItemGroup(this.#keyOf);
    group.load(items);
    this.#groups.set(name, group);
    this.#viewDigest.forget();
  }

  put(item: Item, before: Item | null): void {
    this.#changes.push({ op: "upsert", item });
    this.#viewDigest.put(item, before);
  }

  remove(item: Item, key: string): void {
    this.#changes.push({ op: "remove", key });
    this.#viewDigest.remove(item);
  }

  rangePut(item: Item): void {
    this.put(item, null);
  }

  rangeRemoved(item: Item): void {
    this.remove(item, this.#keyOf(item));
  }

  /** Returns the changes since the last call, in order. */
  takeChanges(): readonly ViewChange<Item>[] {
    const taken = this.#changes;
    this.#changes = [];
    return taken;
  }

  /** Digest of configuration and ranges. `ranges` returns the ranges and is read only if necessary. */
  digest(ranges: () => Iterable<Item>): Digest {
    return this.#viewDigest.value(() => this.walk(ranges()));
  }

  /** Returns null when only a pass over all items can compute the digest; see `ViewDigest`. */
  knownDigest(): Digest | null {
    return this.#viewDigest.known();
  }

  /** Returns the current groups, which later changes do not affect. */
  captureGroups(): readonly Iterable<Item>[] {
    return Array.from(this.#groups.values(), (group) => group.values());
  }

  /** Returns a function that takes the digest computed by a pass over the current groups and ranges. */
  captureDigest(): (digest: Digest) => void {
    const count = this.#viewDigest.beginCount();
    return (digest) => {
      if (count !== null) this.#viewDigest.counted(count, digest);
    };
  }

  /** Items of the groups, in order of their names: the same on every replica, restored or not. For small views. */
  *walkInOrder(): Iterable<Item> {
    // `name` is a key of the map
    for (const name of [...this.#groups.keys()].sort()) yield* this.#groups.get(name)!.values();
  }

  *walk(ranges: Iterable<Item>): Iterable<Item> {
    for (const group of this.#groups.values()) yield* group.values();
    yield* ranges;
  }
}
