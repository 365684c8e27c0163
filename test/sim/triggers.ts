/** Runs work at the moment when a condition begins to hold. Polling on a timer would miss states that last 1 ms. */
import type { VirtualClock } from "../kit/virtual-clock.js";

interface Trigger {
  readonly holds: () => boolean;
  readonly work: () => void;
}

export class Triggers {
  readonly #clock: VirtualClock;
  readonly #waiting = new Set<Trigger>();

  constructor(clock: VirtualClock) {
    this.#clock = clock;
  }

  /** `work` runs once, as an event of its own, unless `holds` stays false for `limitMs`. */
  when(holds: () => boolean, limitMs: number, work: () => void): void {
    const trigger = { holds, work };
    this.#waiting.add(trigger);
    this.#clock.schedule(limitMs, () => this.#waiting.delete(trigger));
  }

  /** Call it after each event. */
  look(): void {
    if (this.#waiting.size === 0) return;
    for (const trigger of this.#waiting) {
      if (!trigger.holds()) continue;
      this.#waiting.delete(trigger);
      this.#clock.schedule(0, trigger.work);
    }
  }
}
