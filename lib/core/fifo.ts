/** The array is compacted only when `shift` has emptied more than this many slots at its front. */
const USED_MIN = 64;

/** First-in, first-out queue. Its `shift` takes amortised constant time, unlike `Array.shift` on long arrays. */
export class Fifo<Item> {
  #slots: (Item | undefined)[] = [];
  #head = 0;

  get length(): number {
    return this.#slots.length - this.#head;
  }

  /** Item at `position`, where 0 is the oldest. */
  at(position: number): Item | undefined {
    return this.#slots[this.#head + position];
  }

  push(item: Item): void {
    this.#slots.push(item);
  }

  /** Removes the newest item. */
  pop(): Item | undefined {
    return this.length === 0 ? undefined : this.#slots.pop();
  }

  /** Removes the oldest item. The queue keeps no reference to it, because items may be large. */
  shift(): Item | undefined {
    if (this.length === 0) return undefined;
    const item = this.#slots[this.#head];
    this.#slots[this.#head++] = undefined;
    if (this.#head > USED_MIN && this.#head * 2 > this.#slots.length) {
      this.#slots = this.#slots.slice(this.#head);
      this.#head = 0;
    }
    return item;
  }
}
