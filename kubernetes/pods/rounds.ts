/** A reconciliation loop. It runs a round immediately after a change, and also periodically. */
import { type ControllerEnv, pause, persist } from "../pause.js";

export class Rounds {
  #woken = new AbortController();

  /** Starts the next round now, or after the present one. */
  readonly wake = (): void => this.#woken.abort();

  /** `round` returns the time in ms until the next one. One that fails is logged as `event`, and repeated. */
  async run(env: ControllerEnv, signal: AbortSignal, event: string, round: () => Promise<number>): Promise<void> {
    signal.addEventListener("abort", this.wake, { once: true });
    while (!signal.aborted) {
      this.#woken = new AbortController();
      await pause(env.clock, (await persist(env, signal, event, round)) ?? 0, this.#woken.signal);
    }
  }
}
