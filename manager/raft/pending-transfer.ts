/**
 * The caller that waits for a leadership transfer. There is at most one, because the core accepts one transfer at a
 * time. The wait is limited, because a leader that loses its quorum meanwhile learns of no other leader.
 */
import type { NodeId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { Clock, Timer } from "../../lib/runtime/env.js";
import type { State } from "./core/state.js";

export class PendingTransfer {
  readonly #clock: Clock;
  #waiting: {
    readonly target: NodeId;
    readonly timer: Timer;
    resolve(): void;
    reject(error: AnantaError): void;
  } | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  wait(target: NodeId, timeoutMs: number): Promise<void> {
    this.abandon("another transfer was requested");
    return new Promise((resolve, reject) => {
      const timer = this.#clock.setTimer(timeoutMs, () => {
        this.#waiting = null;
        reject(new AnantaError("UNAVAILABLE", `No leader is known ${timeoutMs} ms after the transfer began.`));
      });
      this.#waiting = { target, timer, resolve, reject };
    });
  }

  settle({ id, role, leader }: Readonly<State>): void {
    const waiting = this.#waiting;
    if (waiting === null) return;
    const { target } = waiting;
    if (leader === target) waiting.resolve();
    else if (role.kind === "leader" && role.transfer === null) {
      waiting.reject(
        new AnantaError("UNAVAILABLE", `Node ${target} did not take over in time; this replica still leads.`),
      );
    } else if (leader !== null && leader !== id) {
      waiting.reject(
        new AnantaError("UNAVAILABLE", `Node ${leader} leads instead of node ${target}.`, { leaderHint: leader }),
      );
    } else return;
    waiting.timer.cancel();
    this.#waiting = null;
  }

  abandon(reason: string): void {
    this.#waiting?.timer.cancel();
    this.#waiting?.reject(new AnantaError("CANCELLED", `The transfer was not finished: ${reason}.`));
    this.#waiting = null;
  }
}
