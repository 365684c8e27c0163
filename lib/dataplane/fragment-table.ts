/**
 * Stores where the fragments of a packet go. Only the first fragment has ports, so its result is stored for the others:
 * at a MUX the DIP, at a host the NAT entry. Entries live for seconds, and a new one replaces the oldest if the table
 * is full. A fragment that arrives before the first one is held for a moment. The room for held fragments is limited,
 * in total and per group.
 *
 * A packet is identified by a keyed hash of its addresses, protocol and identification, and also by the identification,
 * the last word of its source and its scope: the VIP at a MUX, the backend and direction at a host.
 */
import { AgedQueues, NO_RECORD } from "./aged-queues.js";
import { FRAGMENT_MS } from "./layouts.js";
import { PacketBatch } from "./packet-batch.js";
import { NOT_FOUND, WordIndex } from "./word-index.js";
import type { PacketHeader } from "../packet/header.js";

/** Maximum length in bytes of a held fragment, enough for a usual MTU. Longer ones are not held. */
const HELD_BYTES = 2_048;

interface HeldFragmentOptions {
  /** Maximum number of held fragments. */
  readonly capacity: number;
  /** Maximum time in ms for which a fragment is held, per queue. */
  readonly lifetimesMs: readonly number[];
  /** Number of groups of held fragments, and the maximum per group; default: one group, and `capacity`. */
  readonly groups?: number;
  readonly perGroup?: number;
}

export class FragmentTable {
  readonly #entries: AgedQueues;
  readonly #index: WordIndex;
  readonly #value: Int32Array;
  readonly #held: AgedQueues;
  readonly #heldKeys: Int32Array;
  readonly #heldLengths: Int32Array;
  readonly #heldGroups: Uint32Array;
  readonly #perGroup: Uint32Array;
  readonly #perGroupMax: number;
  /** Buffer of the held fragments, in slots of `HELD_BYTES` each. */
  readonly store: PacketBatch;

  /** `capacity` is the number of packets whose fragments may be in transit at the same time. */
  constructor(capacity: number, held: HeldFragmentOptions) {
    const heldCapacity = held.capacity;
    this.#entries = new AgedQueues(capacity, [FRAGMENT_MS]);
    this.#index = new WordIndex(capacity);
    this.#value = new Int32Array(capacity);
    this.#held = new AgedQueues(heldCapacity, held.lifetimesMs);
    this.#heldKeys = new Int32Array(heldCapacity * 4);
    this.#heldLengths = new Int32Array(heldCapacity);
    this.#heldGroups = new Uint32Array(heldCapacity);
    this.#perGroup = new Uint32Array(held.groups ?? 1);
    this.#perGroupMax = held.perGroup ?? heldCapacity;
    this.store = new PacketBatch({ packets: 1, bytes: Math.max(1, heldCapacity) * HELD_BYTES });
  }

  get size(): number {
    return this.#entries.size;
  }

  get heldCount(): number {
    return this.#held.size;
  }

  /**
   * Returns the value stored for the packet of this fragment, or `NOT_FOUND`. `hash` covers source, destination, id and
   * protocol.
   */
  find(hash: number, scope: number, fragmentId: number, source3: number): number {
    const entry = this.#index.find(hash, hash, scope, fragmentId, source3);
    return entry === NOT_FOUND ? NOT_FOUND : this.#value[entry]!;
  }

  /** Stores `value`, any number but `NOT_FOUND`, for the packet's other fragments. */
  put(hash: number, scope: number, fragmentId: number, source3: number, value: number, nowMs: number): void {
    let entry = this.#index.find(hash, hash, scope, fragmentId, source3);
    if (entry === NOT_FOUND) {
      if (this.#entries.size === this.#entries.capacity) this.#forget(this.#entries.oldest(0));
      entry = this.#entries.add(0, nowMs);
      if (entry === NO_RECORD) return; // the capacity is 0
      this.#index.insert(entry, hash, hash, scope, fragmentId, source3);
    }
    this.#value[entry] = value;
  }

  expire(nowMs: number): void {
    for (let entry = this.#entries.expired(0, nowMs); entry !== NO_RECORD; entry = this.#entries.expired(0, nowMs))
      this.#forget(entry);
  }

  #forget(entry: number): void {
    if (entry === NO_RECORD) return;
    this.#index.remove(entry);
    this.#entries.free(entry);
  }

  /**
   * Holds a copy of the parsed fragment until the first one arrives. Returns its index, or `NOT_FOUND` if there is no
   * room.
   */
  hold(
    hash: number,
    scope: number,
    fragmentId: number,
    source3: number,
    batch: PacketBatch,
    { offset, totalBytes }: PacketHeader,
    nowMs: number,
    queue = 0,
    group = 0,
  ): number {
    if (totalBytes > HELD_BYTES || this.#perGroup[group]! >= this.#perGroupMax) return NOT_FOUND;
    const index = this.#held.add(queue, nowMs);
    if (index === NO_RECORD) return NOT_FOUND;
    this.#heldGroups[index] = group;
    this.#perGroup[group]!++;
    this.#heldKeys[index * 4] = hash;
    this.#heldKeys[index * 4 + 1] = scope;
    this.#heldKeys[index * 4 + 2] = fragmentId;
    this.#heldKeys[index * 4 + 3] = source3;
    this.#heldLengths[index] = totalBytes;
    this.store.copyIn(batch, offset, index * HELD_BYTES, totalBytes);
    return index;
  }

  /** Returns the index of a held fragment of this packet, or `NOT_FOUND`. Call `free` after using it. */
  nextHeld(hash: number, scope: number, fragmentId: number, source3: number): number {
    const keys = this.#heldKeys;
    for (let queue = 0; queue < this.#held.sizes.length; queue++) {
      for (let index = this.#held.oldest(queue); index !== NO_RECORD; index = this.#held.newer(index)) {
        const at = index * 4;
        if (keys[at] === hash && keys[at + 1] === scope && keys[at + 2] === fragmentId && keys[at + 3] === source3)
          return index;
      }
    }
    return NOT_FOUND;
  }

  heldOffset(index: number): number {
    return index * HELD_BYTES;
  }

  heldLength(index: number): number {
    return this.#heldLengths[index]!;
  }

  free(index: number): void {
    this.#perGroup[this.#heldGroups[index]!]!--;
    this.#held.free(index);
  }

  /** Drops fragments that were held for too long, and returns their number. */
  expireHeld(nowMs: number): number {
    let count = 0;
    const held = this.#held;
    for (let queue = 0; queue < held.sizes.length; queue++) {
      for (let index = held.expired(queue, nowMs); index !== NO_RECORD; index = held.expired(queue, nowMs)) {
        this.free(index);
        count++;
      }
    }
    return count;
  }
}
