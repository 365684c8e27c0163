/**
 * The items in force by key. It computes the effect of a delta before anything changes.
 *
 *     plan(delta)    -> items to remove and to change    no side effect: the caller checks room and support
 *     commit(plan)   -> items and digest are updated
 *
 * Between the two calls the caller stores the plan in its typed arrays. Both calls happen between two packets, so each
 * packet is processed with all of a delta or none of it (D1).
 *
 * A snapshot is compared with what is in force, and becomes a plan of the differences. Flows, counters and unchanged
 * tables therefore stay, and a snapshot that is equal changes nothing. A large snapshot arrives in parts over many
 * event-loop turns: `compare` processes each part as it arrives, and `plan` only the rest.
 */
import { digestOf, digestOfRange, EMPTY_DIGEST, formatDigest, sameItem, xorDigests, type Digest } from "./digest.js";
import type { TableDelta } from "./contract.js";
import type { HostItem } from "./host-items.js";
import type { MuxItem } from "./mux-items.js";

/** Key of an item in this store: its text key in the projection or, for a port range, a number that saves memory. */
export type StoreKey = string | number;

export interface PlanStep<Item> {
  readonly key: StoreKey;
  /** Item in force now; null: none. */
  readonly before: Item | null;
  /** Item in force afterwards; null: none. At least one of the two is not null. */
  readonly after: Item | null;
}

export type Change<Item> =
  | { readonly op: "upsert"; readonly item: Item }
  | { readonly op: "remove"; readonly key: string };

interface Held<Item> {
  readonly item: Item;
  /** Number of the last comparison that found the item in its snapshot. */
  comparison: number;
}

/** Progress of the comparison with a snapshot. It is invalid once other changes have been put in force. */
interface Comparison<Item> {
  readonly number: number;
  readonly items: readonly Item[];
  readonly changes: number;
  /** By key. If several items have one key, the last one counts. */
  readonly steps: Map<StoreKey, PlanStep<Item>>;
  compared: number;
  /** Number of items in force that the snapshot has too. */
  met: number;
}

export class ProjectionStore<Item extends MuxItem | HostItem> {
  readonly #keyOf: (item: Item) => StoreKey;
  readonly #storeKeyOf: (key: string) => StoreKey;
  readonly #items = new Map<StoreKey, Held<Item>>();
  readonly #counts = new Map<Item["kind"], number>();
  #digest: Digest = EMPTY_DIGEST;
  #comparison: Comparison<Item> | null = null;
  #comparisons = 0;
  /** Number of plans that were put in force. */
  #changes = 0;

  /** `storeKeyOf` converts keys of removed items into those that `keyOf` returns. Default: they are the same. */
  constructor(keyOf: (item: Item) => StoreKey, storeKeyOf: (key: string) => StoreKey = (key) => key) {
    this.#keyOf = keyOf;
    this.#storeKeyOf = storeKeyOf;
  }

  plan(delta: TableDelta<Item, Change<Item>>): readonly PlanStep<Item>[] {
    if (delta.kind === "snapshot")
      return this.#planSnapshot(Array.isArray(delta.items) ? delta.items : [...delta.items]);
    // If a key has several changes, the last one counts.
    const wanted = new Map<StoreKey, Item | null>();
    for (const change of delta.changes) {
      if (change.op === "remove") wanted.set(this.#storeKeyOf(change.key), null);
      else wanted.set(this.#keyOf(change.item), change.item);
    }
    const steps: PlanStep<Item>[] = [];
    for (const [key, after] of wanted) {
      const before = this.#items.get(key)?.item ?? null;
      if (before === null && after === null) continue;
      if (before !== null && after !== null && sameItem(before, after)) continue;
      steps.push({ key, before, after });
    }
    return steps;
  }

  /** Compares the new items of a snapshot that is still arriving. `items` is a list that only grows. */
  compare(items: readonly Item[]): void {
    let comparison = this.#comparison;
    if (comparison === null || comparison.items !== items || comparison.changes !== this.#changes) {
      const number = ++this.#comparisons;
      comparison = { number, items, changes: this.#changes, steps: new Map(), compared: 0, met: 0 };
      this.#comparison = comparison;
    }
    const { number, steps } = comparison;
    for (; comparison.compared < items.length; comparison.compared++) {
      const after = items[comparison.compared]!; // below length
      const key = this.#keyOf(after);
      const held = this.#items.get(key);
      if (held !== undefined && held.comparison !== number) {
        held.comparison = number;
        comparison.met++;
      }
      if (held !== undefined && sameItem(held.item, after)) steps.delete(key);
      else steps.set(key, { key, before: held?.item ?? null, after });
    }
  }

  /** Returns the compared items whose keys are not in force yet. */
  additions(): readonly PlanStep<Item>[] {
    return [...(this.#comparison?.steps.values() ?? [])].filter(({ before }) => before === null);
  }

  /** Puts some of the `additions` in force before the snapshot is complete. The comparison continues. */
  commitAhead(steps: readonly PlanStep<Item>[]): void {
    const comparison = this.#comparison;
    if (comparison === null) return;
    for (const { key, after } of steps) {
      if (after === null) continue;
      this.#put(key, after, 1, comparison.number);
      comparison.steps.delete(key);
      comparison.met++;
    }
  }

  #planSnapshot(items: readonly Item[]): readonly PlanStep<Item>[] {
    this.compare(items);
    const { number, steps, met } = this.#comparison!; // `compare` has created it
    this.#comparison = null;
    const planned = [...steps.values()];
    if (met < this.#items.size)
      for (const [key, held] of this.#items)
        if (held.comparison !== number) planned.push({ key, before: held.item, after: null });
    return planned;
  }

  /** Returns the number of items of one kind after `steps`. */
  countAfter(kind: Item["kind"], steps: readonly PlanStep<Item>[]): number {
    let count = this.#counts.get(kind) ?? 0;
    for (const step of steps) {
      if (step.before?.kind === kind) count--;
      if (step.after?.kind === kind) count++;
    }
    return count;
  }

  commit(steps: readonly PlanStep<Item>[]): void {
    this.#changes++;
    for (const { key, before, after } of steps) {
      if (before !== null) this.#put(key, before, -1);
      if (after !== null) this.#put(key, after, 1);
    }
  }

  #put(key: StoreKey, item: Item, count: 1 | -1, comparison = 0): void {
    if (count === 1) this.#items.set(key, { item, comparison });
    else this.#items.delete(key);
    this.#digest = xorDigests(this.#digest, digestOfRange(item) ?? digestOf(String(key), item));
    this.#counts.set(item.kind, (this.#counts.get(item.kind) ?? 0) + count);
  }

  *items(): Iterable<Item> {
    for (const { item } of this.#items.values()) yield item;
  }

  digest(): string {
    return formatDigest(this.#digest);
  }
}
