/**
 * [pure] Runs one health check over several paths (source and target address), because a firewall may admit only one.
 * It succeeds when any path does. As in Happy Eyeballs (RFC 8305), the path that succeeded last has a head start:
 *
 * - While that path succeeds, no other path is used.
 * - The other paths start when it fails, or when it has not connected after `HEAD_START_MS`.
 * - After it has failed, other paths that do not connect within `HEAD_START_MS` are abandoned. So a firewall that drops
 *   their packets does not delay the result.
 */
import type { HealthCheckOutcome } from "./monitor.js";
import type { CheckPath } from "./check-paths.js";
import type { RunningExchange } from "./health-checker.js";

/** Head start in ms of the preferred path. The backend is local, so its kernel answers a SYN within microseconds. */
const HEAD_START_MS = 200;

/** Results of earlier runs of a health check. `PathRace` updates `proven`. */
export interface PathMemory {
  /** The path that succeeded last; null: none has. */
  proven: CheckPath | null;
  /** Result of the last run; null: there was none. */
  last: HealthCheckOutcome | null;
}

export type StartExchange = (path: CheckPath, finished: (outcome: HealthCheckOutcome) => void) => RunningExchange;

interface Attempt {
  readonly path: CheckPath;
  exchange: RunningExchange | null;
  failure: Extract<HealthCheckOutcome, { ok: false }> | null;
}

export class PathRace {
  #attempts: readonly Attempt[];
  readonly #isProven: boolean;
  readonly #memory: PathMemory;
  readonly #start: StartExchange;
  readonly #finished: (outcome: HealthCheckOutcome) => void;
  /** Time in ms at which the latest attempt started; null: unknown until the next tick. */
  #startedMs: number | null = null;
  #isOver = false;

  /** `paths` must not be empty. Neither `start` nor this constructor calls its `finished` callback synchronously. */
  constructor(
    paths: readonly CheckPath[],
    memory: PathMemory,
    start: StartExchange,
    finished: (outcome: HealthCheckOutcome) => void,
  ) {
    const proven = paths.find(
      ({ source, target }) => source === memory.proven?.source && target === memory.proven.target,
    );
    const ordered = new Set([proven ?? [], paths].flat());
    this.#attempts = [...ordered].map((path) => ({ path, exchange: null, failure: null }));
    this.#isProven = proven !== undefined;
    this.#memory = memory;
    this.#start = start;
    this.#finished = finished;
    // No head start after a failure: a service that accepts an unauthorized source and hangs would use up the timeout.
    this.#run(memory.last?.ok === false ? this.#attempts : this.#attempts.slice(0, 1));
  }

  tick(nowMs: number): void {
    if (this.#isOver || nowMs - (this.#startedMs ??= nowMs) < HEAD_START_MS) return;
    const { exchange, failure } = this.#attempts[0]!; // there is a path
    const isWaiting = (attempt: Attempt): boolean =>
      attempt.failure === null && attempt.exchange?.isConnected() === true;
    if (failure === null && exchange?.isConnected() === false) this.#run(this.#attempts);
    else if (this.#isProven && failure?.port !== undefined && !this.#attempts.some(isWaiting)) this.#fail();
  }

  /** Ends the race at the health check's timeout, with a result. */
  expire(): void {
    this.#attempts = this.#attempts.filter(({ exchange }) => exchange !== null);
    for (const { exchange } of this.#attempts) exchange?.expire();
  }

  /** Ends the race without a result. */
  cancel(): void {
    this.#isOver = true;
    for (const { exchange } of this.#attempts) exchange?.cancel();
  }

  #run(attempts: readonly Attempt[]): void {
    for (const attempt of attempts.filter(({ exchange }) => exchange === null)) {
      this.#startedMs = null;
      attempt.exchange = this.#start(attempt.path, (outcome) => this.#attemptFinished(attempt, outcome));
    }
  }

  #attemptFinished(attempt: Attempt, outcome: HealthCheckOutcome): void {
    if (outcome.ok) {
      this.#memory.proven = attempt.path;
      this.#end(outcome);
      return;
    }
    attempt.failure = outcome;
    if (this.#attempts.every(({ failure }) => failure !== null)) this.#fail();
    else this.#run(this.#attempts);
  }

  /** Reports the failure that got furthest: an answer of the service, then a refusal, then silence. */
  #fail(): void {
    const failures = this.#attempts.flatMap(({ failure }) => failure ?? []);
    const at = (port: string) => failures.find((failure) => failure.port === port);
    this.#end(at("open") ?? at("closed") ?? failures[0]!); // callers have seen a failure
  }

  #end(outcome: HealthCheckOutcome): void {
    this.cancel();
    this.#finished(outcome);
  }
}
