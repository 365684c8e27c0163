/**
 * Computes the state's digest in slices, because it reads the whole state. Only one computation runs at a time. A
 * request during it shares the result if the state is still the same, and otherwise gets none, so that frequent
 * requests do not slow the replica down.
 */
import type { LogIndex } from "../lib/core/brands.js";
import type { Clock } from "../lib/runtime/env.js";
import { inSlices } from "./slices.js";
import type { StateCapture } from "./state/snapshot/snapshot-writer.js";
import { ByteDigest } from "./state/snapshot/state-digest.js";
import type { StateMachine } from "./state/state-machine.js";

export class StateDigests {
  readonly #clock: Clock;
  readonly #state: Pick<StateMachine, "appliedIndex" | "capture">;
  #last: { readonly index: LogIndex; readonly digest: Promise<string> } | null = null;
  #isBusy = false;

  constructor(clock: Clock, state: Pick<StateMachine, "appliedIndex" | "capture">) {
    this.#clock = clock;
    this.#state = state;
  }

  /** Digest of the state at the time of the call, 16 hex digits; empty when another computation is in progress. */
  ask(): Promise<string> {
    if (this.#last?.index === this.#state.appliedIndex) return this.#last.digest;
    if (this.#isBusy) return Promise.resolve("");
    const capture = this.#state.capture(); // may complete an entry, so the index is read afterwards
    const digest = this.#compute(capture);
    this.#last = { index: this.#state.appliedIndex, digest };
    return digest;
  }

  async #compute(capture: StateCapture): Promise<string> {
    this.#isBusy = true;
    const digest = new ByteDigest();
    await inSlices(this.#clock, capture.steps(), (chunks) => {
      for (const chunk of chunks) digest.add(chunk);
    });
    this.#isBusy = false;
    return digest.finish();
  }
}
