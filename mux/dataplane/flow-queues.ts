/**
 * The order of the entries of the flow table, as lists that are linked through their records.
 *
 * Queues by age: 0 is untrusted. Each idle time has a queue of trusted flows and one of lingering ones, so that the
 * oldest entry of a queue expires first. A busy flow is moved to the front of its queue only when its time is older
 * than `TOUCH_MS`.
 */
import { IDLE_CLASSES_MAX } from "../../lib/dataplane/idle-classes.js";
import { NEXT, PREVIOUS, QUEUE, RECORD_SHIFT, SEEN } from "./flow-record.js";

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
  readonly #words: Int32Array;
  readonly #newest = new Int32Array(QUEUES).fill(NIL);
  readonly #oldest = new Int32Array(QUEUES).fill(NIL);

  constructor(records: Int32Array) {
    this.#words = records;
  }

  /** Returns the entry that expires first, or `NIL`. */
  oldest(queue: number): number {
    return this.#oldest[queue]!;
  }

  clear(): void {
    this.#newest.fill(NIL);
    this.#oldest.fill(NIL);
    this.trustedSize = 0;
  }

  move(entry: number, queue: number, seenMs: number): void {
    this.unlink(entry);
    this.link(entry, queue, seenMs);
  }

  link(entry: number, queue: number, nowMs: number): void {
    const words = this.#words;
    const at = entry << RECORD_SHIFT;
    const newest = this.#newest[queue]!;
    words[at + SEEN] = nowMs;
    words[at + QUEUE] = queue;
    words[at + PREVIOUS] = NIL;
    words[at + NEXT] = newest;
    if (newest === NIL) this.#oldest[queue] = entry;
    else words[(newest << RECORD_SHIFT) + PREVIOUS] = entry;
    this.#newest[queue] = entry;
    if (isTrusted(queue)) this.trustedSize++;
  }

  /** Puts `copy`, which has the words of an entry, in its place in the queue. */
  relink(copy: number): void {
    const words = this.#words;
    const at = copy << RECORD_SHIFT;
    const [queue, next, previous] = [words[at + QUEUE]!, words[at + NEXT]!, words[at + PREVIOUS]!];
    if (previous === NIL) this.#newest[queue] = copy;
    else words[(previous << RECORD_SHIFT) + NEXT] = copy;
    if (next === NIL) this.#oldest[queue] = copy;
    else words[(next << RECORD_SHIFT) + PREVIOUS] = copy;
  }

  unlink(entry: number): void {
    const words = this.#words;
    const at = entry << RECORD_SHIFT;
    const queue = words[at + QUEUE]!;
    const next = words[at + NEXT]!;
    const previous = words[at + PREVIOUS]!;
    if (previous === NIL) this.#newest[queue] = next;
    else words[(previous << RECORD_SHIFT) + NEXT] = next;
    if (next === NIL) this.#oldest[queue] = previous;
    else words[(next << RECORD_SHIFT) + PREVIOUS] = previous;
    if (isTrusted(queue)) this.trustedSize--;
  }
}
