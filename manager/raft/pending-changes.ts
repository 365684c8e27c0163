/**
 * The caller that waits for a change of the membership. There is at most one, because the core accepts one change at a
 * time.
 *
 * (W3) Its promise resolves when the resulting membership is committed and no longer joint. It rejects with
 * LEADERSHIP_LOST (outcome unknown) when this node stops leading before that: the new leader completes or drops the
 * change.
 */
import { AnantaError } from "../../lib/core/errors.js";
import type { LogIndex, Term } from "../../lib/core/brands.js";
import { isJoint } from "./core/membership.js";
import type { State } from "./core/state.js";

export class PendingChange {
  #waiting: {
    readonly index: LogIndex;
    readonly term: Term;
    resolve(): void;
    reject(error: AnantaError): void;
  } | null = null;

  wait(index: LogIndex, term: Term): Promise<void> {
    this.abandon("another change was accepted");
    return new Promise((resolve, reject) => {
      this.#waiting = { index, term, resolve, reject };
    });
  }

  settle({ memberships, log, term }: Readonly<State>): void {
    const waiting = this.#waiting;
    if (waiting === null || waiting.term !== term) return;
    if (memberships.inForceIndex < waiting.index || isJoint(memberships.inForce)) return;
    if (log.appliedIndex < memberships.inForceIndex) return;
    this.#waiting = null;
    waiting.resolve();
  }

  abandon(reason: string): void {
    this.#waiting?.reject(
      new AnantaError("LEADERSHIP_LOST", `The outcome of the change is unknown: ${reason}. Look at the members.`),
    );
    this.#waiting = null;
  }
}
