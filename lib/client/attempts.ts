/**
 * One call of the public API, sent to one replica after another until one gives a final answer. Any replica can serve
 * any request, because followers pass changes on to the leader.
 *
 * (A1) A change carries one origin (session, sequence) through all its attempts: it is executed once, however many
 *      replicas get it.
 * (A2) An attempt that ended without a known outcome makes the outcome of the whole call unknown. Only a final answer
 *      settles it. A temporary refusal (`facts.retry`) is not final: its cause may be this very change, half done by
 *      an earlier attempt.
 * (A3) The call ends at its deadline, whatever the replicas do.
 *
 * Hedging: an unanswered attempt stays open while the next replica is tried, because it may still answer first. The
 * hedge delay doubles whenever all replicas have one more open attempt: if they are overloaded, copies make it worse.
 */
import { AnantaError } from "../core/errors.js";
import { isTransient } from "../core/retry.js";
import type { Clock, Method, Timer } from "../runtime/env.js";

export interface AttemptLimits {
  /** Time in ms after which the call fails. */
  readonly timeoutMs: number;
  /** Time in ms without an answer after which the next replica is asked, too. */
  readonly hedgeMs: number;
  /** Pause in ms between two rounds over all replicas. */
  readonly roundPauseMs: number;
  /** True: the call is repeated until its deadline even if nothing listens at any endpoint. */
  readonly waitForReady: boolean;
}

export interface CallPlan<Request, Response> extends AttemptLimits {
  readonly clock: Clock;
  readonly method: Method<Request, Response>;
  /** "host:port" of all replicas, in the order in which they are asked. */
  readonly endpoints: readonly string[];
  /** True: the request may change the state, so its outcome may be unknown (A2). */
  readonly isChange: boolean;
  send(endpoint: string, deadlineMs: number): Promise<Response>;
  /** Called before each attempt, with the error of the last refusal. */
  attempting(endpoint: string, lastError: AnantaError | null): void;
}

export interface Answer<Response> {
  readonly response: Response;
  /** Endpoint of the replica that returned the response. */
  readonly endpoint: string;
}

/**
 * Minimum remaining time in ms for a retry. With less, a commit would not fit, and the last refusal is more useful than
 * a timeout.
 */
const LAST_ATTEMPT_MS = 50;

export class Attempts<Request, Response> {
  readonly #plan: CallPlan<Request, Response>;
  readonly #endMs: number;
  readonly #refusals = new Map<string, AnantaError>();
  /** Number of unanswered attempts, by endpoint. */
  readonly #open = new Map<string, number>();
  #resolve: (answer: Answer<Response>) => void = () => undefined;
  #reject: (error: AnantaError) => void = () => undefined;
  #attempts = 0;
  #unanswered = 0;
  #settled = false;
  #next: Timer | null = null;
  #last: AnantaError | null = null;
  /** Error of the last attempt whose outcome is unknown. */
  #unknown: AnantaError | null = null;

  constructor(plan: CallPlan<Request, Response>) {
    this.#plan = plan;
    this.#endMs = plan.clock.nowMs() + plan.timeoutMs;
  }

  run(): Promise<Answer<Response>> {
    return new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
      this.#attempt();
    });
  }

  /** Ends the call before its deadline, because the client is closed. */
  cancel(): void {
    this.#fail(new AnantaError("CANCELLED", "the client was closed"));
  }

  #attempt(): void {
    const { clock, endpoints, hedgeMs } = this.#plan;
    const leftMs = this.#endMs - clock.nowMs();
    if (leftMs <= 0) {
      this.#timeUp();
      return;
    }
    const endpoint = endpoints[this.#attempts++ % endpoints.length] ?? "";
    this.#plan.attempting(endpoint, this.#last);
    const listening = endpoints.filter((one) => one === endpoint || !this.#refusals.has(one));
    const openRounds = Math.min(...listening.map((one) => this.#open.get(one) ?? 0));
    this.#open.set(endpoint, (this.#open.get(endpoint) ?? 0) + 1);
    this.#unanswered++;
    this.#schedule(Math.min(hedgeMs * 2 ** openRounds, leftMs), () => {
      this.#last = new AnantaError("DEADLINE_EXCEEDED", `${endpoint} did not answer in time`);
      this.#attempt();
    });
    this.#plan.send(endpoint, leftMs).then(
      (response) => this.#settle(() => this.#resolve({ response, endpoint })),
      (caught: unknown) => this.#refused(endpoint, AnantaError.from(caught)),
    );
  }

  #refused(endpoint: string, error: AnantaError): void {
    if (this.#settled) return;
    this.#unanswered--;
    this.#open.set(endpoint, (this.#open.get(endpoint) ?? 1) - 1);
    if (!isWorthAnotherTry(error)) {
      this.#settle(() => this.#reject(error));
      return;
    }
    const { clock, endpoints, isChange, roundPauseMs, waitForReady } = this.#plan;
    this.#last = error;
    if (isChange && error.outcomeUnknown) this.#unknown = error;
    if (isNotThere(error)) this.#refusals.set(endpoint, error);
    else this.#refusals.delete(endpoint);
    if (this.#refusals.size === endpoints.length && !waitForReady) {
      this.#fail(notThere([...this.#refusals.values()], endpoints));
      return;
    }
    const roundIsOver = this.#attempts % endpoints.length === 0;
    // While another attempt is open, a full queue may only mean that this request waits there already.
    const pauseMs =
      this.#unanswered > 0 && error.code === "STAGE_OVERLOADED"
        ? roundPauseMs
        : pauseAfter(error, roundIsOver, roundPauseMs);
    if (clock.nowMs() + pauseMs + LAST_ATTEMPT_MS <= this.#endMs) this.#schedule(pauseMs, () => this.#attempt());
    else if (this.#unanswered === 0) this.#timeUp();
    else this.#schedule(Math.max(0, this.#endMs - clock.nowMs()), () => this.#timeUp());
  }

  #timeUp(): void {
    const seconds = Math.round(this.#plan.timeoutMs / 100) / 10;
    const last = this.#last;
    if (last === null) {
      this.#fail(new AnantaError("UNAVAILABLE", `no time to ask: the timeout is ${seconds} s`));
      return;
    }
    const said = isNotYet(last)
      ? `not done within ${seconds} s; the last answer was`
      : `no answer within ${seconds} s; the last one was`;
    this.#fail(new AnantaError(last.code, `${said}: ${last.message}`, last.facts, { cause: last }));
  }

  /** Ends the call without a final answer (A2). */
  #fail(error: AnantaError): void {
    const { isChange, method } = this.#plan;
    const isOpen = isChange && this.#unanswered > 0;
    const unknown = isOpen
      ? new AnantaError("DEADLINE_EXCEEDED", `a replica did not answer ${method.path} in time`)
      : this.#unknown;
    this.#settle(() => this.#reject(error.outcomeUnknown ? error : (unknown ?? error)));
  }

  #settle(finish: () => void): void {
    if (this.#settled) return;
    this.#settled = true;
    this.#next?.cancel();
    finish();
  }

  #schedule(delayMs: number, callback: () => void): void {
    this.#next?.cancel();
    this.#next = this.#plan.clock.setTimer(delayMs, callback);
  }
}

/** True when another replica, or the same one a little later, may return a better answer. */
const isWorthAnotherTry = (error: AnantaError): boolean =>
  isNotYet(error) ||
  isUntrusted(error) ||
  (isTransient(error.code) && !isStored(error)) ||
  error.code === "STAGE_OVERLOADED";

/** True for a SNAT port refusal after a restore. It is stored as this request's answer, so a retry is useless (A1). */
const isStored = (error: AnantaError): boolean => error.facts["reason"] === "epoch-unsettled";

/** True for temporary refusals, such as a learner that is behind or another membership change under way. */
const isNotYet = (error: AnantaError): boolean => error.facts["retry"] === true;

/**
 * True when the replica and this program do not accept each other's certificates, or only one of them speaks TLS.
 * Another replica may have newer certificates.
 */
const isUntrusted = ({ facts }: AnantaError): boolean => facts["tls"] === true;

function pauseAfter(error: AnantaError, roundIsOver: boolean, roundPauseMs: number): number {
  if (isNotYet(error)) return roundPauseMs; // the refusal comes from the leader, whichever replica was asked
  if (error.code === "STAGE_OVERLOADED") {
    const hint = error.facts["retryAfterMs"];
    return typeof hint === "number" ? Math.max(1, hint) : roundPauseMs;
  }
  return roundIsOver ? roundPauseMs : 0;
}

/**
 * True when nothing listens at the endpoint, or another program does, or TLS fails: the request had no effect, and an
 * immediate retry will not help.
 */
export const isNotThere = (error: AnantaError): boolean =>
  error.facts["refused"] === true || error.facts["foreign"] === true || isUntrusted(error);

/** Returns the error for a site where no endpoint is a replica. `errors` has one item for each of `endpoints`. */
export function notThere(errors: readonly AnantaError[], endpoints: readonly string[]): AnantaError {
  const [untrusted, ...more] = errors.filter(isUntrusted);
  if (untrusted !== undefined) {
    const others = more.length === 0 ? "" : `; likewise ${more.length} more of the endpoints`;
    return new AnantaError("UNAUTHENTICATED", `${untrusted.message}${others}`, untrusted.facts, { cause: untrusted });
  }
  const strangers = errors.filter(({ facts }) => facts["foreign"] === true).map(({ message }) => message);
  const what = strangers.length === 0 ? `nothing listens at ${endpoints.join(", ")}` : strangers.join("; ");
  return new AnantaError("UNAVAILABLE", `${what}; is Ananta running there?`, { refused: true, noReplica: true });
}
