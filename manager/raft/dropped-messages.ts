/** Counts and reports the messages that the core has dropped as impossible (core/impossible.ts). */
import type { Clock, Log } from "../../lib/runtime/env.js";
import type { Message } from "./core/messages.js";

/** Minimum time in ms between two log lines. A second leader sends a heartbeat every 30 ms. */
const REPORT_MS = 10_000;

export class DroppedMessages {
  count = 0;
  readonly #clock: Clock;
  readonly #log: Log;
  #reportAtMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock, log: Log) {
    this.#clock = clock;
    this.#log = log;
  }

  add({ from, kind, term }: Message, reason: string): void {
    this.count++;
    const nowMs = this.#clock.nowMs();
    if (nowMs < this.#reportAtMs) return;
    this.#reportAtMs = nowMs + REPORT_MS;
    this.#log.warn("dropped an impossible raft message", { from, kind, term, reason, dropped: this.count });
  }
}
