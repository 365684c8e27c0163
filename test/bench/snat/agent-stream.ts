/**
 * Stream of one Host Agent to a Manager: it registers its DIPs and then requests ports for them. Requests of one
 * event-loop turn are sent as one message, as a real agent does (agent/control).
 */
import { AnantaError } from "../../../lib/core/errors.js";
import { AGENT_FOLLOW } from "../../../manager/api/methods.js";
import type { ananta } from "../../../proto/gen/wire.js";
import type { Channel } from "../../../lib/runtime/env.js";

export type Block = ananta.v1.RangeBlock.$Properties;
type Answer = ananta.v1.SnatAnswer.$Properties;

interface Waiting {
  readonly resolve: (blocks: readonly Block[]) => void;
  readonly reject: (error: Error) => void;
}

export interface AgentStreamOptions {
  readonly channel: Channel;
  readonly clusterId: string;
  readonly host: string;
  /** 32 hex digits each. */
  readonly bootId: string;
  readonly newSession: () => string;
  readonly tenant?: string;
  readonly dips: readonly string[];
  /** Maximum number of open requests per DIP: 2 for one of each protocol. Default 1. */
  readonly openPerDip?: 1 | 2;
  /**
   * True follows and acknowledges the projection; otherwise changes of its DIPs' VIPs wait for 500 ms. Default false.
   */
  readonly follows?: boolean;
  /**
   * True uses one session for all requesters, as a Host Agent does. Default: one session each, so that a slow request
   * does not delay others. The Managers then have more sessions to store.
   */
  readonly oneSession?: boolean;
  /** Called with the new leader's address after a change. */
  readonly leaderIs?: (address: string) => void;
}

/**
 * One DIP that requests ports. Answers contain only the sequence number, so the requesters of a stream share its
 * numbers. The first ones are within the range that may begin a session (64).
 */
interface Requester {
  readonly dipId: number;
  session: string;
  round: number;
}

/**
 * Session of all requesters. Its open sequence numbers span less than 64, which is what Managers store, and a number
 * above 64 cannot begin it. Requests that must wait for either are queued here.
 */
interface SharedSession {
  id: string;
  next: number;
  /** True when the Managers know the session. */
  hasBegun: boolean;
  readonly blocked: (() => void)[];
}

const SESSION_WINDOW = 64;

interface Question {
  readonly requester: Requester;
  readonly protocol: number;
  readonly ports: number;
  readonly waiting: Waiting;
}

const CLUSTER_EPOCH = 1;

export class AgentStream {
  readonly requesters: readonly Requester[];
  readonly #stream: ReturnType<typeof open>;
  readonly #newSession: () => string;
  /** Waiting requests by sequence, ascending with `oneSession`. */
  readonly #waiting = new Map<number, Waiting>();
  readonly #shared: SharedSession | null;
  #batch: ananta.v1.SnatRequest.$Properties[] = [];
  #over: Error | null = null;

  /** Resolves when the Managers know the host and its DIPs. */
  static start(options: AgentStreamOptions): Promise<AgentStream> {
    const {
      clusterId,
      host,
      bootId,
      newSession,
      tenant = "default",
      dips,
      openPerDip = 1,
      oneSession = false,
    } = options;
    return new Promise((resolve, reject) => {
      const stream = open(options.channel);
      let started: AgentStream | null = null;
      stream.listen({
        message: (message) => {
          if (message.welcome) {
            const byAddress = new Map((message.welcome.dips ?? []).map(({ address, dipId }) => [address, dipId ?? 0]));
            const ids = dips.flatMap((address) => Array<number>(openPerDip).fill(byAddress.get(address) ?? 0));
            started = new AgentStream(stream, ids, newSession, oneSession);
            resolve(started);
            if (options.follows === true) stream.send({ activate: { clusterEpoch: CLUSTER_EPOCH, index: 0 } });
          } else if (message.projection?.last === true)
            stream.send({ ack: { clusterEpoch: CLUSTER_EPOCH, index: message.projection.index ?? 0 } });
          else if (message.answers) started?.answered(message.answers.answers ?? []);
          else if (message.beat?.leader) options.leaderIs?.(message.beat.leader.address ?? "");
        },
        closed: (error) => {
          const reason = error ?? new AnantaError("UNAVAILABLE", "the stream ended");
          reject(reason);
          started?.closed(reason);
        },
      });
      stream.send({
        hello: {
          identity: { clusterId, clusterEpoch: CLUSTER_EPOCH, node: host, incarnation: 0, bootId },
          dips: dips.map((address) => ({ tenant, address, locator: "" })),
          heldRanges: [],
          origin: { session: newSession(), sequence: 1 },
        },
      });
    });
  }

  private constructor(
    stream: ReturnType<typeof open>,
    dipIds: readonly number[],
    newSession: () => string,
    oneSession: boolean,
  ) {
    this.#stream = stream;
    this.#newSession = newSession;
    this.#shared = oneSession ? { id: newSession(), next: 1, hasBegun: false, blocked: [] } : null;
    this.requesters = dipIds.map((dipId) => ({ dipId, session: newSession(), round: 0 }));
  }

  /**
   * Requests ports for a requester by index. One request at a time. Rejects when it is refused; the facts `refusal` and
   * `retryAfterMs` have the reason and the retry time.
   */
  allocate(at: number, protocol: number, ports: number): Promise<readonly Block[]> {
    const requester = this.requesters[at];
    if (requester === undefined) throw new RangeError(`this agent has no requester ${at}`);
    if (this.#over !== null) return Promise.reject(this.#over);
    return new Promise((resolve, reject) => {
      if (this.#shared !== null) {
        this.#inTurn(this.#shared, { requester, protocol, ports, waiting: { resolve, reject } });
        return;
      }
      const sequence = requester.round++ * this.requesters.length + at + 1;
      const renew = (error: Error): void => {
        // Its first request may not have been executed. Then the session never began, and no later request begins it.
        if (AnantaError.from(error).facts["refusal"] === "SESSION_EXPIRED")
          [requester.session, requester.round] = [this.#newSession(), 0];
        reject(error);
      };
      const origin = { session: requester.session, sequence };
      this.#post({ requester, protocol, ports, waiting: { resolve, reject: renew } }, origin);
    });
  }

  #inTurn(shared: SharedSession, question: Question): void {
    if (this.#over !== null) {
      question.waiting.reject(this.#over);
      return;
    }
    const [oldest] = this.#waiting.keys();
    if (!shared.hasBegun && shared.next > SESSION_WINDOW && oldest === undefined)
      [shared.id, shared.next] = [this.#newSession(), 1];
    const isBeyond = shared.next >= (oldest ?? shared.next) + SESSION_WINDOW;
    if (isBeyond || (!shared.hasBegun && shared.next > SESSION_WINDOW)) {
      shared.blocked.push(() => this.#inTurn(shared, question));
      return;
    }
    this.#post(question, { session: shared.id, sequence: shared.next++ });
  }

  #post({ requester, protocol, ports, waiting }: Question, origin: { session: string; sequence: number }): void {
    this.#waiting.set(origin.sequence, waiting);
    if (this.#batch.length === 0) setImmediate(() => this.#flush());
    this.#batch.push({ origin, dipId: requester.dipId, allocate: { protocol, ports } });
  }

  /** True when its stream has ended, with all its requests. */
  get isOver(): boolean {
    return this.#over !== null;
  }

  /** Number of open requests. */
  get openCount(): number {
    return this.#waiting.size;
  }

  close(): void {
    this.#stream.end();
  }

  answered(answers: readonly Answer[]): void {
    for (const { sequence, index, blocks, code, reason, retryAfterMs } of answers) {
      const waiting = this.#waiting.get(sequence ?? 0);
      this.#waiting.delete(sequence ?? 0);
      if (waiting === undefined) continue;
      if (this.#shared !== null && (index ?? 0) > 0) this.#shared.hasBegun = true;
      if ((code ?? "") === "") waiting.resolve(blocks ?? []);
      else {
        const facts = { refusal: code ?? "", retryAfterMs: retryAfterMs ?? 0 };
        waiting.reject(new AnantaError("UNAVAILABLE", `${code ?? ""}: ${reason ?? ""}`, facts));
      }
    }
    for (const next of this.#shared?.blocked.splice(0) ?? []) next();
  }

  closed(error: Error): void {
    this.#over = error;
    for (const { reject } of this.#waiting.values()) reject(error);
    this.#waiting.clear();
    for (const next of this.#shared?.blocked.splice(0) ?? []) next();
  }

  #flush(): void {
    this.#stream.send({ requests: { requests: this.#batch } });
    this.#batch = [];
  }
}

const open = (channel: Channel) => channel.open(AGENT_FOLLOW);
