/**
 * Maps the idle timeouts of rules to a limited number of classes, because each class needs its own expiry queue. The
 * first `EXACT_MAX` distinct timeouts get a class each. Further ones are rounded up to a power of two seconds, so a
 * flow never expires earlier than its rule says.
 */
const EXACT_MAX = 32;
/** Rounded times are 2^3 to 2^18 s. Rules have 10 s to a day. */
const POWER_MIN = 3;
const POWER_MAX = 18;

export const IDLE_CLASSES_MAX = EXACT_MAX + POWER_MAX - POWER_MIN + 1;

export class IdleClasses {
  readonly #timesMs: number[] = [];

  /** Number of classes in use. They are numbered from 0. */
  get count(): number {
    return this.#timesMs.length;
  }

  /** Returns the class of an idle timeout, and creates the class if needed. */
  classOf(idleMs: number): number {
    const times = this.#timesMs;
    const timeMs = times.length < EXACT_MAX || times.includes(idleMs) ? idleMs : roundedUp(idleMs);
    const known = times.indexOf(timeMs);
    return known < 0 ? times.push(timeMs) - 1 : known;
  }

  timeMs(idleClass: number): number {
    return this.#timesMs[idleClass]!; // a class in use
  }
}

const roundedUp = (ms: number): number =>
  1_000 * 2 ** Math.min(POWER_MAX, Math.max(POWER_MIN, Math.ceil(Math.log2(ms / 1_000))));
