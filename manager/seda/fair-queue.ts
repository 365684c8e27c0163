/**
 * Bounded queue with round robin over its keys, and first in, first out within a key. A key that floods the queue
 * delays only itself. In a full queue a new item replaces the newest item of the key with the most items. All
 * operations are O(1), or O(keys) in a full queue.
 */
import { assert } from "../../lib/core/assert.js";
import { Fifo } from "../../lib/core/fifo.js";

interface Lane<T> {
  readonly key: string;
  readonly items: Fifo<T>;
}

export class FairQueue<T> {
  readonly #lengthMax: number;
  readonly #lanes = new Map<string, Lane<T>>();
  readonly #waitingLanes = new Fifo<Lane<T>>();
  #length = 0;
  /** Lanes (per-key queues) of paused keys; null while the lane is still in the round robin. */
  readonly #paused = new Map<string, Lane<T> | null>();

  readonly #dropOldest: boolean;

  /**
   * With `dropOldest`, a key that fills the queue alone loses its oldest item to a new one. Otherwise the new item is
   * refused.
   */
  constructor(lengthMax: number, { dropOldest = false }: { readonly dropOldest?: boolean } = {}) {
    assert(lengthMax >= 1, "a queue holds at least one event");
    this.#lengthMax = lengthMax;
    this.#dropOldest = dropOldest;
  }

  get length(): number {
    return this.#length;
  }

  /**
   * Adds an item. Returns the item that did not fit, or null. If the item's own key fills the queue, that is `item`
   * itself, or with `dropOldest` the key's oldest item. Otherwise it is the newest item of another key.
   */
  offer(key: string, item: T): T | null {
    if (this.#length < this.#lengthMax) {
      this.#append(key, item);
      return null;
    }
    const longest = this.#longest();
    const waiting = this.#lanes.get(key);
    if (longest === null || longest.items.length <= (waiting?.items.length ?? 0) + 1) {
      if (!this.#dropOldest || waiting === undefined) return item;
      waiting.items.push(item);
      return waiting.items.shift()!; // the lane has items
    }
    const evicted = longest.items.pop(); // at least one item is left, so the lane keeps its place in the rotation
    assert(evicted !== undefined, "the longest lane has items");
    this.#length--;
    this.#append(key, item);
    return evicted;
  }

  /** Number of waiting items of this key. */
  lengthOf(key: string): number {
    return this.#lanes.get(key)?.items.length ?? 0;
  }

  /**
   * Removes and returns the oldest items of a key while `isOver` is true for them. One item always stays, so that the
   * key keeps its place in the rotation.
   */
  removeOldest(key: string, isOver: (item: T) => boolean): readonly T[] {
    const removed: T[] = [];
    const items = this.#lanes.get(key)?.items;
    if (items === undefined) return removed;
    while (items.length > 1 && isOver(items.at(0)!)) {
      removed.push(items.shift()!); // the lane has items
      this.#length--;
    }
    return removed;
  }

  #longest(): Lane<T> | null {
    let longest: Lane<T> | null = null;
    for (const lane of this.#lanes.values())
      if (longest === null || lane.items.length > longest.items.length) longest = lane;
    return longest;
  }

  #append(key: string, item: T): void {
    let lane = this.#lanes.get(key);
    if (lane === undefined) {
      lane = { key, items: new Fifo() };
      this.#lanes.set(key, lane);
      this.#waitingLanes.push(lane);
    }
    lane.items.push(item);
    this.#length++;
  }

  /** True if `poll` would return an item. */
  get hasNext(): boolean {
    return this.#nextLane() !== undefined;
  }

  /** Makes `poll` skip the items of this key, also new ones, until `resume`. */
  pause(key: string): void {
    if (!this.#paused.has(key)) this.#paused.set(key, null);
  }

  resume(key: string): void {
    const lane = this.#paused.get(key);
    this.#paused.delete(key);
    if (lane) this.#waitingLanes.push(lane);
  }

  /** Returns the next lane whose key is not paused, and removes paused lanes from the round robin. */
  #nextLane(): Lane<T> | undefined {
    for (;;) {
      const lane = this.#waitingLanes.at(0);
      if (lane === undefined || !this.#paused.has(lane.key)) return lane;
      this.#paused.set(lane.key, lane);
      this.#waitingLanes.shift();
    }
  }

  poll(): T | undefined {
    const lane = this.#nextLane();
    if (lane === undefined) return undefined;
    this.#waitingLanes.shift();
    const item = lane.items.shift();
    assert(item !== undefined, "a lane with a turn has an item");
    if (lane.items.length > 0) this.#waitingLanes.push(lane);
    else this.#lanes.delete(lane.key);
    this.#length--;
    return item;
  }
}
