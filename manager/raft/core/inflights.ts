/**
 * Window of appends in flight to one follower, limited in count and in bytes: a ring of (last index, bytes). With both
 * limits neither a few huge nor many small appends to a slow follower can fill the memory.
 *
 * (I5) `bytes` is the sum over the ring; `count` never exceeds the capacity.
 */
import { assert } from "../../../lib/core/assert.js";

export class Inflights {
  readonly #capacity: number;
  readonly #bytesMax: number;
  readonly #index: number[];
  readonly #size: number[];
  #start = 0;
  #count = 0;
  #bytes = 0;

  constructor(capacity: number, bytesMax: number) {
    assert(capacity >= 1 && bytesMax >= 1, "a window has room for one append");
    this.#capacity = capacity;
    this.#bytesMax = bytesMax;
    this.#index = new Array<number>(capacity).fill(0);
    this.#size = new Array<number>(capacity).fill(0);
  }

  get count(): number {
    return this.#count;
  }

  get bytes(): number {
    return this.#bytes;
  }

  /**
   * True when no further append may be sent. An append larger than the window is allowed when no other is in flight.
   */
  get full(): boolean {
    return this.#count === this.#capacity || this.#bytes >= this.#bytesMax;
  }

  /** Adds an append. `lastIndex` increases from call to call. */
  add(lastIndex: number, bytes: number): void {
    assert(this.#count < this.#capacity, "the window has room");
    const at = (this.#start + this.#count) % this.#capacity;
    this.#index[at] = lastIndex;
    this.#size[at] = bytes;
    this.#count++;
    this.#bytes += bytes;
  }

  /** Removes all appends acknowledged by `matchIndex`. */
  freeUpTo(matchIndex: number): void {
    while (this.#count > 0 && this.#index[this.#start]! <= matchIndex) this.freeFirst(); // start < capacity
  }

  /** Removes the oldest append, even if its acknowledgement is missing (perhaps lost), so that one more can be sent. */
  freeFirst(): void {
    if (this.#count === 0) return;
    this.#bytes -= this.#size[this.#start]!; // start < capacity
    this.#start = (this.#start + 1) % this.#capacity;
    this.#count--;
    assert(
      this.#bytes >= 0 && (this.#count > 0 || this.#bytes === 0),
      "the window's bytes are the sum over its appends",
    ); // (I5)
  }

  clear(): void {
    this.#start = 0;
    this.#count = 0;
    this.#bytes = 0;
  }
}
