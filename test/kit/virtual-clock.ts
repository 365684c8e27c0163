/**
 * Discrete-event time. Nothing happens between two events, so a minute of virtual time costs only as much as its
 * events.
 *
 * (C1) Events run in the order of (time, sequence number of scheduling), so that one seed gives one order.
 * (C2) Between two events all pending work of promises and `nextTick` is done. Code under test must therefore not use
 * real timers or real I/O.
 * (C3) An event that throws ends the run: an error that would have crashed the process fails the test.
 */
import { InvariantError } from "../../lib/core/assert.js";

export interface ScheduledEvent {
  /** Cancels the event. Safe to call at any time. */
  cancel(): void;
}

interface Entry {
  readonly atMs: number;
  readonly sequence: number;
  /** Null after the event was cancelled or run. */
  run: (() => void) | null;
}

/**
 * Runs all pending work of promises and `nextTick`, as Node does after each callback of its event loop. It must be
 * called from such a callback. Node has no documented function for that, and a whole turn of its loop for each event
 * would take a quarter of the time of a simulation.
 */
const { _tickCallback: runPending } = process as unknown as { readonly _tickCallback: () => void };
/** Events in one real turn of the event loop. In between, real timers such as those of the test runner fire. */
const EVENTS_PER_TURN = 64;

/** Maximum number of events at one virtual time. More are an endless loop in which time never advances. */
const EVENTS_PER_INSTANT_MAX = 1_000_000;

export class VirtualClock {
  #nowMs = 0;
  #sequence = 0;
  #eventsThisInstant = 0;
  #cancelled = 0;
  #heap: Entry[] = [];
  /** Number of events run so far. */
  events = 0;
  /** Called after each event and all its promise work, for example to check invariants. */
  afterEvent: (() => void) | null = null;

  /** Virtual milliseconds since the start of the world. */
  get nowMs(): number {
    return this.#nowMs;
  }

  /** Number of future events. */
  get pendingCount(): number {
    return this.#heap.length - this.#cancelled;
  }

  /** Runs `run` after `delayMs` >= 0 of virtual time. With 0 it runs after all events that are already due. */
  schedule(delayMs: number, run: () => void): ScheduledEvent {
    if (!(delayMs >= 0)) throw new InvariantError(`a delay is >= 0, not ${delayMs}`);
    const entry: Entry = { atMs: this.#nowMs + delayMs, sequence: this.#sequence++, run };
    if (entry.atMs !== Infinity) this.#push(entry);
    return {
      cancel: () => {
        if (entry.run === null) return;
        entry.run = null;
        if (entry.atMs !== Infinity) this.#cancelled++;
        // Timeouts that are renewed leave many cancelled entries.
        if (this.#cancelled > 1_000 && this.#cancelled * 2 > this.#heap.length) this.#compact();
      },
    };
  }

  /** Completes all pending promise work without advancing time. */
  async settle(): Promise<void> {
    await this.#run(() => true);
  }

  /** Runs the next event and its promise work. Returns false when there is none. */
  step(): Promise<boolean> {
    return this.#run(() => this.#next(Infinity));
  }

  /** Runs everything that is due within the next `ms`, and advances time by exactly `ms`. */
  async advance(ms: number): Promise<void> {
    const endMs = this.#nowMs + ms;
    await this.#run(() => (this.#next(endMs) ? null : true));
    if (endMs > this.#nowMs) {
      this.#nowMs = endMs;
      this.#eventsThisInstant = 0;
    }
  }

  /**
   * Runs events until `predicate` holds (checked before the first and after each event). Returns the elapsed virtual
   * ms, or null when it did not hold within `limitMs`, after exactly that time.
   */
  async runUntil(predicate: () => boolean, limitMs: number): Promise<number | null> {
    const startMs = this.#nowMs;
    const holds = await this.#run(() => (predicate() ? true : this.#next(startMs + limitMs) ? null : false));
    if (holds) return this.#nowMs - startMs;
    this.#nowMs = startMs + limitMs;
    this.#eventsThisInstant = 0;
    return null;
  }

  /** Completes all pending promise work, and then calls `next` until it returns a value. */
  #run<T>(next: () => T | null): Promise<T> {
    return new Promise((resolve, reject) => {
      const turn = (): void => {
        try {
          runPending();
          for (let event = 0; event < EVENTS_PER_TURN; event++) {
            const result = next();
            if (result === null) continue;
            resolve(result);
            return;
          }
        } catch (caught) {
          reject(caught); // (C3)
          return;
        }
        setImmediate(turn); // oxlint-disable-line no-restricted-globals -- real turns, not virtual time
      };
      setImmediate(turn); // oxlint-disable-line no-restricted-globals -- real turns, not virtual time
    });
  }

  /** Runs the next event until `untilMs` (inclusive), and its promise work. Returns false when there is none. */
  #next(untilMs: number): boolean {
    for (;;) {
      const next = this.#heap[0];
      if (next === undefined || next.atMs > untilMs) return false;
      this.#pop();
      const run = next.run;
      if (run === null) {
        this.#cancelled--;
        continue;
      }
      next.run = null;
      if (next.atMs > this.#nowMs) {
        this.#nowMs = next.atMs;
        this.#eventsThisInstant = 0;
      } else if (++this.#eventsThisInstant > EVENTS_PER_INSTANT_MAX) {
        throw new InvariantError(`time moves on: ${EVENTS_PER_INSTANT_MAX} events at ${this.#nowMs} ms`);
      }
      run();
      runPending();
      this.events++;
      this.afterEvent?.();
      return true;
    }
  }

  // ---- binary heap on (atMs, sequence) ----

  #before(a: Entry, b: Entry): boolean {
    return a.atMs < b.atMs || (a.atMs === b.atMs && a.sequence < b.sequence);
  }

  #push(entry: Entry): void {
    const heap = this.#heap;
    let at = heap.push(entry) - 1;
    while (at > 0) {
      const parent = (at - 1) >> 1;
      if (!this.#before(entry, heap[parent]!)) break; // parent < at < length
      heap[at] = heap[parent]!;
      at = parent;
    }
    heap[at] = entry;
  }

  #pop(): void {
    const heap = this.#heap;
    const last = heap.pop();
    if (last === undefined || heap.length === 0) return;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= heap.length) break;
      if (child + 1 < heap.length && this.#before(heap[child + 1]!, heap[child]!)) child++;
      if (!this.#before(heap[child]!, last)) break; // child < length
      heap[at] = heap[child]!;
      at = child;
    }
    heap[at] = last;
  }

  #compact(): void {
    const live = this.#heap.filter((entry) => entry.run !== null);
    this.#heap = [];
    this.#cancelled = 0;
    for (const entry of live) this.#push(entry);
  }
}
