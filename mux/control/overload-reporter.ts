/**
 * Reports overload of this MUX to the Managers over the active stream: every `FAIRNESS_INTERVAL_MS` while it lasts, and
 * once when it ends. Without reports the Managers assume that there is no overload.
 */
import type { Clock } from "../../lib/runtime/env.js";
import { TICKER_MS, untilNext } from "../../lib/runtime/periodic.js";
import { FAIRNESS_INTERVAL_MS, type Load } from "../fairness/fairness.js";
import type { ActiveStream } from "./counters-reporter.js";

export class OverloadReporter {
  readonly #clock: Clock;
  readonly #report: () => Load;
  readonly #active: ActiveStream;
  #dueMs = 0;
  #reportedOverload = false;

  constructor(clock: Clock, report: () => Load, active: ActiveStream) {
    this.#clock = clock;
    this.#report = report;
    this.#active = active;
  }

  /** Call it with every tick. */
  tick(): void {
    const nowMs = this.#clock.nowMs();
    if (nowMs < this.#dueMs - TICKER_MS / 2) return;
    this.#dueMs = nowMs + untilNext(this.#clock, FAIRNESS_INTERVAL_MS);
    this.#send();
  }

  #send(): void {
    const { isOverloaded, packetsPerSecond, capacity, topTalkers } = this.#report();
    const stream = this.#active();
    if (stream === null || (!isOverloaded && !this.#reportedOverload)) return;
    this.#reportedOverload = isOverloaded;
    stream.send({
      overload: {
        isOverloaded,
        packetsPerSecond: Math.round(packetsPerSecond),
        capacity: Math.round(capacity),
        topTalkers: topTalkers.map((talker) => ({
          vipId: talker.vipId,
          packetsPerSecond: Math.round(talker.packetsPerSecond),
          share: Math.round(talker.share),
        })),
      },
    });
  }
}
