/** Numbered questions to the other end of a stream. A question without an answer in time resolves with null. */
import type { Clock, Timer } from "../../lib/runtime/env.js";

export class Questions<Answer> {
  readonly #clock: Clock;
  readonly #timeoutMs: number;
  #asked = 0;
  readonly #open = new Map<number, { readonly timer: Timer; readonly resolve: (answer: Answer | null) => void }>();

  constructor(clock: Clock, timeoutMs: number) {
    this.#clock = clock;
    this.#timeoutMs = timeoutMs;
  }

  /** Sends a question. `send` puts it on the stream with its number. */
  ask(send: (id: number) => void, timeoutMs = this.#timeoutMs): Promise<Answer | null> {
    const id = ++this.#asked;
    return new Promise((resolve) => {
      const timer = this.#clock.setTimer(timeoutMs, () => this.answered(id, null));
      this.#open.set(id, { timer, resolve });
      send(id);
    });
  }

  /** Ignores late answers and unknown numbers. */
  answered(id: number, answer: Answer | null): void {
    const question = this.#open.get(id);
    if (question === undefined) return;
    this.#open.delete(id);
    question.timer.cancel();
    question.resolve(answer);
  }

  /** Resolves all open questions with null, because the stream is over. */
  close(): void {
    for (const id of [...this.#open.keys()]) this.answered(id, null);
  }
}
