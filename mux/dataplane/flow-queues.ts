/**
 * Keeps the entries of the flow table in order of expiry, as lists that are linked through their records.
 *
 * Queue 0 has the untrusted flows. Each idle timeout has a queue of trusted flows and one of lingering ones, so that
 * the oldest entry of a queue expires first. A busy flow is moved to the front of its queue at most once in `TOUCH_MS`.
 */
import { IDLE_CLASSES_MAX } from "../../lib/dataplane/idle-classes.js";
import { NEXT, PREVIOUS, QUEUE_AND_PACKETS, QUEUE_BITS, RECORD_WORDS, SEEN } from "./flow-record.js";

export const UNTRUSTED = 0;
export const TRUSTED = 1;
/** Distance from a queue of trusted flows to that of lingering flows with the same idle time. */
export const LINGERING = IDLE_CLASSES_MAX;
export const QUEUES = 1 + 2 * IDLE_CLASSES_MAX;
export const NIL = -1;

export const isTrusted = (queue: number): boolean => queue >= TRUSTED && queue < TRUSTED + LINGERING;

export class FlowQueues {
  /** Number of entries in the queues of trusted flows. */
  trustedSize = 0;
  /** The record of each entry. */
  records: Int32Array;
  readonly #newest = new Int32Array(QUEUES).fill(NIL);
  readonly #oldest = new Int32Array(QUEUES).fill(NIL);

  /** `end`: number of entries. */
  constructor(end: number) {
    this.records = new Int32Array(end * RECORD_WORDS);
  }

  queueOf(entry: number): number {
    return this.records[entry * RECORD_WORDS + QUEUE_AND_PACKETS]! & QUEUE_BITS;
  }

  /** Time at which the entry has been put at the front of its queue. */
  seenMs(entry: number): number {
    return this.records[entry * RECORD_WORDS + SEEN]!;
  }

  /** Returns the entry that expires first, or `NIL`. */
  oldest(queue: number): number {
    return this.#oldest[queue]!;
  }

  move(entry: number, queue: number, seenMs: number): void {
    this.unlink(entry);
    this.link(entry, queue, seenMs);
  }

  link(entry: number, queue: number, nowMs: number): void {
    const words = this.records;
    const at = entry * RECORD_WORDS;
    const newest = this.#newest[queue]!;
    words[at + SEEN] = nowMs;
    words[at + QUEUE_AND_PACKETS]! |= queue;
    words[at + PREVIOUS] = NIL;
    words[at + NEXT] = newest;
    if (newest === NIL) this.#oldest[queue] = entry;
    else words[newest * RECORD_WORDS + PREVIOUS] = entry;
    this.#newest[queue] = entry;
    if (isTrusted(queue)) this.trustedSize++;
  }

  /** Moves each record to its entry's new number after a resize; negative `numbers`: free. `end`: new entry count. */
  renumber(numbers: Int32Array, end: number): void {
    const before = this.records;
    const words = (this.records = new Int32Array(end * RECORD_WORDS));
    const renumbered = (entry: number): number => (entry === NIL ? NIL : numbers[entry]!);
    for (let entry = 0; entry < numbers.length; entry++) {
      const at = numbers[entry]! * RECORD_WORDS;
      if (at < 0) continue;
      for (let word = 0; word < RECORD_WORDS; word++) words[at + word] = before[entry * RECORD_WORDS + word]!;
      words[at + NEXT] = renumbered(words[at + NEXT]!);
      words[at + PREVIOUS] = renumbered(words[at + PREVIOUS]!);
    }
    for (const ends of [this.#newest, this.#oldest]) ends.set(ends.map(renumbered));
  }

  /** Removes the entry from its queue. `queueOf` then returns `UNTRUSTED` for it. */
  unlink(entry: number): void {
    const words = this.records;
    const at = entry * RECORD_WORDS;
    const queue = this.queueOf(entry);
    const next = words[at + NEXT]!;
    const previous = words[at + PREVIOUS]!;
    if (previous === NIL) this.#newest[queue] = next;
    else words[previous * RECORD_WORDS + NEXT] = next;
    if (next === NIL) this.#oldest[queue] = previous;
    else words[next * RECORD_WORDS + PREVIOUS] = previous;
    words[at + QUEUE_AND_PACKETS]! &= ~QUEUE_BITS;
    if (isTrusted(queue)) this.trustedSize--;
  }
}
