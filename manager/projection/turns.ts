/**
 * Queue of work that sends views to receivers. It runs for a few ms in each event-loop iteration. Two thousand agents
 * that return at once, or a MUX that needs a large view, therefore do not delay other work.
 */
import type { Clock, Timer } from "../../lib/runtime/env.js";
import { runSlice } from "../slices.js";

/** A short piece of work. Returns true when nothing is left to do now. */
export type Step = () => boolean;

export class Turns {
  readonly #clock: Clock;
  #waiting: Step[] = [];
  #next: Timer | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Schedules `step` after all steps that were added before, and calls it until it returns true. */
  add(step: Step): void {
    this.#waiting.push(step);
    this.#schedule();
  }

  #schedule(): void {
    this.#next ??= this.#clock.nextTurn(() => {
      this.#next = null;
      if (!runSlice(this.#clock, { next: () => this.#step() })) this.#schedule();
    });
  }

  #step(): IteratorResult<undefined, undefined> {
    const step = this.#waiting[0];
    if (step === undefined) return { done: true, value: undefined };
    if (step()) this.#waiting.shift();
    return { done: false, value: undefined };
  }
}
