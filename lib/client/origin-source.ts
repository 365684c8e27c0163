/**
 * Origins of changes: a session id and a sequence number, by which the Managers deduplicate retries. The Managers keep
 * the newest 64 sequences of a session, and expire a session after 10 idle minutes. Only a successful change proves
 * that they have stored the session: a dry run never reaches the log, and a refused change may not have.
 */
import { AnantaError } from "../core/errors.js";
import { hex } from "../core/hex.js";
import type { Env } from "../runtime/env.js";

export interface Origin {
  readonly session: string;
  readonly sequence: number;
}

/** Maximum span of a session's unconfirmed sequences. With more, a retry could miss the Managers' window of 64. */
const OPEN_MAX = 32;
/** Idle time in ms after which a new session starts: half of the time after which the Managers expire one. */
const IDLE_MS = 300_000;

export class OriginSource {
  readonly #env: Pick<Env, "clock" | "entropy">;
  #id = "";
  #sequence = 0;
  /** Time in ms at which the session's latest successful change began; without one, the start of the session. */
  #confirmedMs = 0;
  #isKnown = false;
  /** Sequence numbers of the changes in flight, ascending. */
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
