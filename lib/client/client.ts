/**
 * A client of the public API. It needs the endpoint of one Manager replica, and works better with those of all: while a
 * replica is down, calls use the next one. Changes go directly to the leader once it is known.
 */
import { AnantaError } from "../core/errors.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Channel, Clock, Env, Method, Timer } from "../runtime/env.js";
import { Attempts, isNotThere, notThere, type Answer } from "./attempts.js";
import { LeaderWatch } from "./leader-watch.js";
import { operator } from "./methods.js";
import { OriginSource, type Origin } from "./origin-source.js";

export interface ClientOptions {
  readonly env: Pick<Env, "clock" | "entropy" | "network">;
  /** "host:port" each; at least one. */
  readonly endpoints: readonly string[];
  /** Time limit in ms for one call, with all its attempts. */
  readonly timeoutMs: number;
  /** Pause in ms between two rounds over all replicas. Default 100; an election takes 100 to 300 ms. */
  readonly roundPauseMs?: number;
  /** True: calls wait for replicas to start. Default: a call fails at once if nothing listens at any endpoint. */
  readonly waitForReady?: boolean;
  /** True: changes start at the leader, which costs one more request every few seconds. Default false. */
  readonly followLeader?: boolean;
  /** Called when the client is closed. */
  readonly closed?: () => void;
  /** Called at each attempt, and with null after the last one. */
  readonly trying?: (state: { readonly endpoint: string; readonly lastError: AnantaError | null } | null) => void;
}

export interface CallOptions {
  /** Time limit in ms for this call. Default: that of the client. */
  readonly timeoutMs?: number;
  /**
   * Time in ms without an answer after which the next replica is asked, too. Default: half of the timeout, at most 2 s.
   */
  readonly hedgeMs?: number;
  /** Index in `endpoints` of the replica to ask first. Default: the one that answered last. */
  readonly first?: number;
  /** Index in `endpoints` of the only replica to ask. */
  readonly only?: number;
}

export interface Pages<Response> {
  readonly pages: readonly Response[];
  /** Endpoint of the replica that returned the last page. */
  readonly endpoint: string;
  /** Log index of the oldest page. */
  readonly index: number;
  /** Age in ms of the oldest page. */
  readonly ageMs: number;
}

export type ReplicaStatus = ananta.v1.ClusterStatusResponse;

export interface SurveyOptions {
  /** True (default): each replica computes the digest of its state, for which it reads the whole state. */
  readonly digest?: boolean;
  /** True includes the hosts' traffic counters. Default false. */
  readonly traffic?: boolean;
  /** Time limit in ms for each replica. Default: that of the client, but at most 2,000 more after the first answer. */
  readonly deadlineMs?: number;
}

/** Answer of one replica to `survey`. */
export type Survey =
  | { readonly endpoint: string; readonly answer: ReplicaStatus; readonly error: null }
  | { readonly endpoint: string; readonly answer: null; readonly error: AnantaError };

const HEDGE_MAX_MS = 2_000;
const HEDGE_MIN_MS = 250;
const ROUND_PAUSE_MS = 100;
/** Time in ms after the first answer in which the other replicas must answer `survey`. */
const SURVEY_LATE_MS = 2_000;
/** Maximum reconnect back-off in ms. It must be shorter than the few seconds in which a killed replica restarts. */
const RECONNECT_MAX_MS = 250;

export class Client {
  readonly #options: ClientOptions;
  readonly #channels = new Map<string, Channel>();
  #isClosed = false;
  readonly #sessions: OriginSource;
  readonly #leader: LeaderWatch | null;
  readonly #running = new Set<{ cancel(): void }>();
  /** Index of the endpoint that answered last. */
  #preferred = 0;

  constructor(options: ClientOptions) {
    this.#options = options;
    this.#sessions = new OriginSource(options.env);
    this.#leader = options.followLeader === true ? new LeaderWatch(this) : null;
  }

  get endpoints(): readonly string[] {
    return this.#options.endpoints;
  }

  get timeoutMs(): number {
    return this.#options.timeoutMs;
  }

  get clock(): Clock {
    return this.#options.env.clock;
  }

  /** Closes all connections. Calls under way fail with CANCELLED. */
  close(): void {
    this.#isClosed = true;
    for (const attempts of this.#running) attempts.cancel();
    for (const channel of this.#channels.values()) channel.close();
    this.#channels.clear();
    this.#options.closed?.();
  }

  /** Sends a request that changes nothing. */
  read<Request, Response>(
    method: Method<Request, Response>,
    request: Request,
    options: CallOptions = {},
  ): Promise<Answer<Response>> {
    return this.#call(method, request, { ...options, isChange: false });
  }

  /**
   * Returns all pages of a listing, within one time limit. Each page shows the state at its own index: a change that is
   * made meanwhile may be in later pages and not in earlier ones.
   */
  async readPages<
    Request extends { page?: string | null },
    Response extends { readonly nextPage: string; readonly index: number; readonly ageMs: number },
  >(method: Method<Request, Response>, request: NoInfer<Request>, options: CallOptions = {}): Promise<Pages<Response>> {
    const pages: Response[] = [];
    const endMs = this.clock.nowMs() + (options.timeoutMs ?? this.timeoutMs);
    let last: Answer<Response>;
    do {
      // At least 1 ms is left, so that the call itself reports the timeout.
      const timeoutMs = Math.max(1, endMs - this.clock.nowMs());
      last = await this.read(method, { ...request, page: pages.at(-1)?.nextPage ?? "" }, { ...options, timeoutMs });
      pages.push(last.response);
    } while (last.response.nextPage !== "");
    return {
      pages,
      endpoint: last.endpoint,
      index: Math.min(...pages.map(({ index }) => index)),
      ageMs: Math.max(...pages.map(({ ageMs }) => ageMs)),
    };
  }

  /**
   * Sends a request that changes the state; the client adds its origin. The change is executed at most once. An error
   * with `outcomeUnknown` means that it may have been executed.
   */
  change<Request extends { origin?: unknown }, Response>(
    method: Method<Request, Response>,
    request: Omit<Request, "origin">,
    options: CallOptions = {},
  ): Promise<Answer<Response>> {
    const isDryRun = "dryRun" in request && request.dryRun === true;
    return this.#sessions.use((origin) => this.changeAs(origin, method, request, options), isDryRun);
  }

  /** Like `change`, but the caller supplies the origin (session and sequence), and reuses it to retry the request. */
  changeAs<Request extends { origin?: unknown }, Response>(
    origin: Origin,
    method: Method<Request, Response>,
    request: Omit<Request, "origin">,
    options: CallOptions = {},
  ): Promise<Answer<Response>> {
    return this.#call(method, { ...request, origin } as Request, { ...options, isChange: true });
  }

  /** Sends an idempotent change, which needs no origin for deduplication. */
  changeAgain<Request, Response>(
    method: Method<Request, Response>,
    request: Request,
    options: CallOptions = {},
  ): Promise<Answer<Response>> {
    return this.#call(method, request, { ...options, isChange: true });
  }

  /** Asks each replica for its own status, also replicas that only the others know. Never rejects. */
  survey(options: SurveyOptions = {}): Promise<readonly Survey[]> {
    const { digest = true, traffic = false } = options;
    const deadlineMs = Math.min(options.deadlineMs ?? Infinity, this.timeoutMs);
    const found = new Map<string, Survey>();
    const asked = new Set<string>();
    return new Promise((resolve) => {
      let late: Timer | null = null;
      let isOver = false;
      const finish = (): void => {
        isOver = true;
        late?.cancel();
        const missing = new AnantaError("DEADLINE_EXCEEDED", `no answer within ${SURVEY_LATE_MS / 1_000} s`);
        resolve([...asked].map((endpoint) => found.get(endpoint) ?? { endpoint, answer: null, error: missing }));
      };
      const ask = (endpoint: string): void => {
        if (isOver || asked.has(endpoint)) return;
        asked.add(endpoint);
        void this.channel(endpoint)
          .call(operator.clusterStatus, { digest, traffic }, { deadlineMs })
          .then(
            (answer) => {
              found.set(endpoint, { endpoint, answer, error: null });
              // On a busy machine all replicas may take seconds, so the time limit starts at the first answer.
              if (options.deadlineMs === undefined) late ??= this.clock.setTimer(SURVEY_LATE_MS, finish);
              for (const { address } of answer.replicas) if (address) ask(address);
            },
            (caught: unknown) => {
              found.set(endpoint, { endpoint, answer: null, error: AnantaError.from(caught) });
            },
          )
          .finally(() => {
            if (found.size === asked.size) finish();
          });
      };
      for (const endpoint of this.endpoints) ask(endpoint);
    });
  }

  /** Returns the connection to one replica, for calls that only this replica can serve. */
  channel(endpoint: string): Channel {
    const known = this.#channels.get(endpoint);
    if (known !== undefined) return known;
    if (this.#isClosed) throw new AnantaError("CANCELLED", "the client was closed");
    const channel = this.#options.env.network.connect(endpoint, { reconnectMaxMs: RECONNECT_MAX_MS });
    this.#channels.set(endpoint, channel);
    return channel;
  }

  async #call<Request, Response>(
    method: Method<Request, Response>,
    request: Request,
    options: CallOptions & { readonly isChange: boolean },
  ): Promise<Answer<Response>> {
    const { endpoints, trying, roundPauseMs = ROUND_PAUSE_MS, waitForReady = false } = this.#options;
    const { isChange, timeoutMs = this.timeoutMs } = options;
    const attempts = new Attempts({
      clock: this.clock,
      method,
      endpoints: this.#inOrder(options),
      isChange,
      timeoutMs,
      hedgeMs: options.hedgeMs ?? Math.max(HEDGE_MIN_MS, Math.min(HEDGE_MAX_MS, timeoutMs / 2)),
      roundPauseMs,
      waitForReady,
      send: (endpoint, deadlineMs) => this.channel(endpoint).call(method, request, { deadlineMs }),
      attempting: (endpoint, lastError) => {
        if (lastError !== null) this.#leader?.forget();
        trying?.({ endpoint, lastError });
      },
    });
    this.#running.add(attempts);
    try {
      const answer = await attempts.run();
      this.#preferred = endpoints.indexOf(answer.endpoint);
      return answer;
    } catch (caught) {
      throw isChange ? caught : withoutEffect(AnantaError.from(caught));
    } finally {
      this.#running.delete(attempts);
      trying?.(null);
    }
  }

  /** Returns the endpoints to ask, in order. */
  #inOrder({ first, only, isChange }: CallOptions & { readonly isChange: boolean }): readonly string[] {
    const { endpoints } = this;
    if (only !== undefined) return endpoints.slice(only, only + 1);
    const from = first ?? this.#preferred;
    const inOrder = [...endpoints.slice(from), ...endpoints.slice(0, from)];
    const leader = isChange && first === undefined ? (this.#leader?.endpoint() ?? null) : null;
    return leader === null ? inOrder : [leader, ...inOrder.filter((endpoint) => endpoint !== leader)];
  }
}

/** Marks the error of a read with `nothingDone`: a read has no effect, even if its outcome is unknown. */
const withoutEffect = (error: AnantaError): AnantaError =>
  error.outcomeUnknown
    ? new AnantaError(error.code, error.message, { ...error.facts, nothingDone: true }, { cause: error })
    : error;

/** Returns the error to report after a survey without any response. */
export function noAnswer(surveys: readonly Survey[]): AnantaError {
  const endpoints = surveys.map(({ endpoint }) => endpoint);
  const errors = surveys.flatMap(({ error }) => error ?? []);
  if (errors.length === surveys.length && errors.every(isNotThere)) return notThere(errors, endpoints);
  const reasons = surveys.map(({ endpoint, error }) => {
    const reason = error?.message ?? "";
    return reason.includes(endpoint) ? reason : `${endpoint}: ${reason}`;
  });
  return new AnantaError("UNAVAILABLE", `no replica answers; ${reasons.join("; ")}`);
}
