/**
 * Generates origins (request ids) for callers that send none. Each tenant has one session, counted in its share.
 *
 * Many requests never reach the log, so any request may be the one that creates its session. Only sequence numbers up
 * to `SESSION_WINDOW` can do that, so a session is replaced there, and also before it can expire (state/sessions.ts).
 */
import { hex } from "../../../lib/core/hex.js";
import type { Env } from "../../../lib/runtime/env.js";
import { SESSION_IDLE_MS, SESSION_WINDOW, type Origin } from "../../state/sessions.js";

export class Origins {
  readonly #env: Pick<Env, "clock" | "entropy">;
  /** Latest origin by tenant. The key null is for all callers without a tenant. */
  readonly #latest = new Map<string | null, Origin>();
  #validUntilMs = -Infinity;

  constructor(env: Pick<Env, "clock" | "entropy">) {
    this.#env = env;
  }

  next(tenant: string | null): Origin {
    const nowMs = this.#env.clock.nowMs();
    if (nowMs >= this.#validUntilMs) {
      this.#latest.clear();
      this.#validUntilMs = nowMs + SESSION_IDLE_MS / 2;
    }
    const latest = this.#latest.get(tenant);
    const origin =
      latest !== undefined && latest.sequence < SESSION_WINDOW
        ? { session: latest.session, sequence: latest.sequence + 1 }
        : { session: hex(this.#env.entropy(16)), sequence: 1 };
    this.#latest.set(tenant, origin);
    return origin;
  }
}
