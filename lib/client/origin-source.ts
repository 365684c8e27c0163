/**
 * Origins of changes: a session id and a sequence number, by which the Managers recognise a repeated request. They
 * remember the newest 64 sequences of a session, and forget a session that was idle for 10 minutes. Only a change that
 * succeeds shows that they know the session: a dry run never reaches the log, and one that is refused may not have.
 */
import { AnantaError } from "../core/errors.js";
import { hex } from "../core/hex.js";
import type { Env } from "../runtime/env.js";

export interface Origin {
  readonly session: string;
  readonly sequence: number;
}

/** Changes under way in one session. More would leave the Managers' window of 64 while they are repeated. */
const OPEN_MAX = 32;
/** Half of the time after which the Managers forget an idle session. */
const IDLE_MS = 300_000;

export class OriginSource {
  readonly #env: Pick<Env, "clock" | "entropy">;
  #id = "";
  #sequence = 0;
  /** Time in ms at which the session, or its latest successful change, began. */
  #confirmedMs = 0;
  #isKnown = false;
  /** Sequences under way, ascending. */
  #open = new Set<number>();

  constructor(env: Pick<Env, "clock" | "entropy">) {
    this.#env = env;
  }

  /** Runs one change with an origin of its own. */
  async use<Result>(change: (origin: Origin) => Promise<Result>, isDryRun = false): Promise<Result> {
    const nowMs = this.#env.clock.nowMs();
    const [oldest = this.#sequence + 1] = this.#open;
    const isFull = this.#sequence + 1 - (this.#isKnown ? oldest : 1) >= OPEN_MAX;
    if (this.#id === "" || isFull || nowMs - this.#confirmedMs > IDLE_MS) this.#begin(nowMs);
    const [session, open] = [this.#id, this.#open];
    const sequence = ++this.#sequence;
    open.add(sequence);
    try {
      const result = await change({ session, sequence });
      if (session === this.#id && !isDryRun) this.#confirm(nowMs);
      return result;
    } catch (caught) {
      // A restore ends all sessions, also busy ones.
      if (session === this.#id && AnantaError.from(caught).code === "SESSION_EXPIRED") this.#id = "";
      throw caught;
    } finally {
      open.delete(sequence);
    }
  }

  #confirm(begunMs: number): void {
    this.#isKnown = true;
    this.#confirmedMs = Math.max(this.#confirmedMs, begunMs);
  }

  #begin(nowMs: number): void {
    this.#isKnown = false;
    this.#confirmedMs = nowMs;
    this.#id = hex(this.#env.entropy(16));
    this.#sequence = 0;
    this.#open = new Set();
  }
}
