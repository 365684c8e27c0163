/**
 * Stream of one Host Agent to a Manager: it registers its DIPs and then requests ports for them. Requests of one
 * event-loop turn are sent as one message, and those beyond its window wait, as in a real agent (agent/control).
 */
import { RequestWindows } from "../../../agent/control/request-windows.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { ananta } from "../../../proto/gen/wire.js";
import type { Channel, Method } from "../../../lib/runtime/env.js";
import { methodOf } from "../../../lib/rpc/method.js";

export type Block = ananta.v1.RangeBlock.$Properties;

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
  /** False sends requests whatever the window, as released agents do. Default true. */
  readonly obeysWindow?: boolean;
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
 * above 64 cannot begin it.
 */
interface SharedSession {
  id: string;
  next: number;
  /** True when the Managers know the session. */
  hasBegun: boolean;
}

const SESSION_WINDOW = 64;

interface Question {
  readonly requester: Requester;
  /** Index of the requester. */
  readonly at: number;
  readonly protocol: number;
  readonly ports: number;
  readonly resolve: (blocks: readonly Block[]) => void;
  readonly reject: (error: Error) => void;
}

const CLUSTER_EPOCH = 1;
export const FOLLOW: Method<ananta.v1.AgentToManager.$Properties, ananta.v1.ManagerToAgent> = methodOf(
  ananta.v1.AgentService,
  "follow",
  ananta.v1,
);

export class AgentStream {
  readonly requesters: readonly Requester[];
  readonly #stream: ReturnType<typeof open>;
  readonly #newSession: () => string;
  /** Sent requests by sequence, ascending with `oneSession`. */
  readonly #waiting = new Map<number, Question>();
  readonly #shared: SharedSession | null;
  readonly #tenant: string;
  readonly #windows: RequestWindows;
  readonly #obeysWindow: boolean;
  /** Requests that wait for the end of this event-loop turn, for the window, or for a sequence number. */
  readonly #unsent: Question[] = [];
  #willFlush = false;
  #over: Error | null = null;

  /** Resolves when the Managers know the host and its DIPs. */
  static start(options: AgentStreamOptions): Promise<AgentStream> {
    const { clusterId, host, bootId, newSession, tenant = "default", dips, openPerDip = 1 } = options;
    return new Promise((resolve, reject) => {
      const stream = open(options.channel);
      let started: AgentStream | null = null;
      stream.listen({
        message: (message) => {
          if (message.welcome) {
            const byAddress = new Map(message.welcome.dips.map(({ address, dipId }) => [address, dipId]));
            const ids = dips.flatMap((address) => Array<number>(openPerDip).fill(byAddress.get(address) ?? 0));
            started = new AgentStream(stream, ids, message.welcome.initialWindow, { ...options, tenant });
            resolve(started);
            if (options.follows === true) stream.send({ activate: { clusterEpoch: CLUSTER_EPOCH, index: 0 } });
          } else if (message.projection?.last === true)
            stream.send({ ack: { clusterEpoch: CLUSTER_EPOCH, index: message.projection.index } });
          else if (message.answers) started?.answered(message.answers);
          else if (message.beat?.leader) options.leaderIs?.(message.beat.leader.address);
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
    initialWindow: number,
    { newSession, tenant, oneSession = false, obeysWindow = true }: AgentStreamOptions & { readonly tenant: string },
  ) {
    this.#tenant = tenant;
    this.#windows = new RequestWindows(obeysWindow ? initialWindow : 0);
    this.#obeysWindow = obeysWindow;
    this.#stream = stream;
    this.#newSession = newSession;
    this.#shared = oneSession ? { id: newSession(), next: 1, hasBegun: false } : null;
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
      this.#unsent.push({ requester, at, protocol, ports, resolve, reject });
      this.#flushSoon();
    });
  }

  /** True when its stream has ended, with all its requests. */
  get isOver(): boolean {
    return this.#over !== null;
  }

  /** Number of open requests. */
  get openCount(): number {
    return this.#waiting.size + this.#unsent.length;
  }

  close(): void {
    this.#stream.end();
  }

  answered({ answers, windows }: ananta.v1.SnatAnswers): void {
    if (this.#obeysWindow) this.#windows.resize(windows);
    for (const { sequence, index, blocks, code, reason, retryAfterMs } of answers) {
      const question = this.#waiting.get(sequence);
      this.#waiting.delete(sequence);
      if (question === undefined) continue;
      if (this.#shared !== null && index > 0) this.#shared.hasBegun = true;
      // Its first request may not have been executed. Then the session never began, and no later request begins it.
      if (code === "SESSION_EXPIRED") [question.requester.session, question.requester.round] = [this.#newSession(), 0];
      if (code === "") question.resolve(blocks);
      else question.reject(new AnantaError("UNAVAILABLE", `${code}: ${reason}`, { refusal: code, retryAfterMs }));
    }
    this.#flushSoon();
  }

  closed(error: Error): void {
    this.#over = error;
    for (const { reject } of [...this.#waiting.values(), ...this.#unsent.splice(0)]) reject(error);
    this.#waiting.clear();
  }

  #flushSoon(): void {
    if (this.#willFlush || this.#unsent.length === 0) return;
    this.#willFlush = true;
    setImmediate(() => this.#flush());
  }

  #flush(): void {
    this.#willFlush = false;
    const requests: ananta.v1.SnatRequest.$Properties[] = [];
    const size = this.#windows.sizeOf(this.#tenant);
    for (const question of this.#unsent) {
      const origin = this.#waiting.size < size ? this.#nextOrigin(question) : null;
      if (origin === null) break;
      const { requester, protocol, ports } = question;
      this.#waiting.set(origin.sequence, question);
      requests.push({ origin, dipId: requester.dipId, allocate: { protocol, ports } });
    }
    this.#unsent.splice(0, requests.length);
    const wantedWindows = this.#windows.wanted(
      new Map(this.#unsent.length > 0 ? [[this.#tenant, this.openCount]] : []),
    );
    if (requests.length + wantedWindows.length > 0) this.#stream.send({ requests: { requests, wantedWindows } });
  }

  /** Returns null if the shared session has no sequence number now. */
  #nextOrigin({ requester, at }: Question): { readonly session: string; readonly sequence: number } | null {
    const shared = this.#shared;
    if (shared === null)
      return { session: requester.session, sequence: requester.round++ * this.requesters.length + at + 1 };
    const [oldest] = this.#waiting.keys();
    if (!shared.hasBegun && shared.next > SESSION_WINDOW) {
      if (oldest !== undefined) return null;
      [shared.id, shared.next] = [this.#newSession(), 1];
    }
    if (shared.next >= (oldest ?? shared.next) + SESSION_WINDOW) return null;
    return { session: shared.id, sequence: shared.next++ };
  }
}

const open = (channel: Channel) => channel.open(FOLLOW);
