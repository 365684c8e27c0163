/** Records requests and answers of clients in the form of the checker. */
import { AnantaError, type ErrorCode } from "../../lib/core/errors.js";
import type { Session } from "../../sandbox/control/manager-api.js";
import type { Action, Operation, Outcome } from "../linearizability/history.js";

/** Refusals that every replica would give: the request was executed without an effect, or never will be executed. */
const FINAL: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  "INVALID_ARGUMENT",
  "NOT_FOUND",
  "ALREADY_EXISTS",
  "GENERATION_CONFLICT",
  "FAILED_PRECONDITION",
  "SNAT_PORTS_EXHAUSTED",
  "SNAT_LIMIT_REACHED",
  "SNAT_NOT_CONFIGURED",
  "NO_LIVE_MUX",
]);

/** Pause in ms between two attempts of a request with an unknown outcome. */
const AGAIN_MS = 200;

export class Recorder {
  /** Empty if the history is not kept. */
  readonly operations: Operation[] = [];
  /** Number of operations that have ended. */
  count = 0;
  /** Number of refused requests by code. */
  readonly refusals = new Map<string, number>();
  readonly #nowMs: () => number;
  readonly #keepsHistory: boolean;
  #givesUpAtMs = Number.POSITIVE_INFINITY;
  #lastId = 0;

  constructor(nowMs: () => number, keepsHistory: boolean) {
    this.#nowMs = nowMs;
    this.#keepsHistory = keepsHistory;
  }

  /** Stops retries at `atMs`. Outcomes that are unknown then stay unknown. */
  giveUpAt(atMs: number): void {
    this.#givesUpAtMs = atMs;
  }

  /**
   * Sends a change until its outcome is known. The same session and sequence identify the same request, however often
   * it is sent. Returns null when it was refused or stays unknown.
   */
  async change<Answer>(
    client: string,
    session: Session,
    action: Action,
    send: () => Promise<Answer>,
    outcomeOf: (answer: Answer) => Outcome,
  ): Promise<Answer | null> {
    const origin = { session: session.id, sequence: session.nextSequence };
    const callMs = this.#nowMs();
    const id = ++this.#lastId;
    for (;;) {
      try {
        session.nextSequence = origin.sequence;
        const answer = await send();
        this.#record({
          id,
          client,
          origin,
          callMs,
          returnMs: this.#nowMs(),
          action,
          outcome: outcomeOf(answer),
        });
        return answer;
      } catch (caught) {
        const { code, facts } = AnantaError.from(caught);
        this.refusals.set(code, (this.refusals.get(code) ?? 0) + 1);
        // The session stores the refusal after a restore, so a repetition would get it for ever.
        const known = FINAL.has(code) || facts["reason"] === "epoch-unsettled";
        if (known || code === "SESSION_EXPIRED" || this.#nowMs() >= this.#givesUpAtMs) {
          const outcome: Outcome = known ? { kind: "refused", code } : { kind: "unknown" };
          const returnMs = known ? this.#nowMs() : null;
          this.#record({ id, client, origin, callMs, returnMs, action, outcome });
          session.nextSequence = origin.sequence + 1;
          return null;
        }
        await new Promise((resolve) => setTimeout(resolve, AGAIN_MS));
      }
    }
  }

  /** Sends a read. A failed one gives no information and is not recorded. */
  async read(client: string, action: Action, ask: () => Promise<Outcome>): Promise<Outcome | null> {
    const callMs = this.#nowMs();
    try {
      const outcome = await ask();
      this.#record({
        id: ++this.#lastId,
        client,
        origin: null,
        callMs,
        returnMs: this.#nowMs(),
        action,
        outcome,
      });
      return outcome;
    } catch {
      return null;
    }
  }

  /** Records an operation that began at `callMs`, and has just succeeded. */
  done(client: string, action: Action, callMs: number): void {
    const outcome = { kind: "done" } as const;
    this.#record({ id: ++this.#lastId, client, origin: null, callMs, returnMs: this.#nowMs(), action, outcome });
  }

  #record(operation: Operation): void {
    this.count++;
    if (this.#keepsHistory) this.operations.push(operation);
  }
}
