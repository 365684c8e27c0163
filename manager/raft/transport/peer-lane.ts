/**
 * One outgoing stream to one peer. It connects, sends a Hello, waits for the welcome, and sends messages. When it
 * breaks, it connects again.
 *
 *   waiting --timer--> opening --welcome--> open --closed--> waiting (at once the first time, then backing off)
 *                         |__ closed, refused, or no welcome in time ___^
 *
 * (P1) The outbox is limited in messages and bytes. While `waiting`, nothing is kept, because it would be outdated when
 * sent.
 * (P2) A peer that does not answer is dialled on a new connection. TCP would retry the old one only many seconds after
 * an interruption ends, and does not notice soon that a machine lost its power.
 * A TLS handshake in progress gets more time: if both sides are short of CPU, restarted handshakes would never finish,
 * and no leader could be elected.
 * (P3) A peer that refuses this replica (another cluster or epoch, or removed) is tried again only every few seconds,
 * because only an operator can change that.
 * (P4) A peer whose process has ended is dialled ever more rarely, because it connects by itself after a restart. Each
 * attempt costs processor time, which a small server lacks during a failover.
 * (P5) Waiting messages are meant for one process. They are dropped when another process answers.
 * (P6) One attempt that got no welcome in time stays open beside the next ones, and the first welcome wins. A slow name
 * server or a distant peer needs a long attempt, and the end of an interruption is found soonest by short ones.
 */
import type { Random } from "../../../lib/core/random.js";
import { AnantaError } from "../../../lib/core/errors.js";
import { BACKOFF, backoffMs } from "../../../lib/core/retry.js";
import type { Channel, Clock, MessageStream, Timer } from "../../../lib/runtime/env.js";
import { METHODS, type RaftFrame, type WireWelcome } from "./methods.js";
import type { Lane } from "./transport.js";

export interface PeerLaneOptions {
  readonly lane: Lane;
  readonly clock: Clock;
  readonly random: Random;
  /** Opens a separate connection. A new one replaces a connection that may be dead without an error. */
  connect(): Channel;
  /** The first frame of every stream. */
  readonly hello: Uint8Array;
  /**
   * Maximum pause in ms between attempts to reach a peer whose process may run: the shortest election timeout, so that
   * it is found before one ends.
   */
  readonly redialMaxMs: number;
  readonly outboxMessagesMax: number;
  readonly outboxBytesMax: number;
  welcomed(welcome: WireWelcome): void;
  /**
   * Called when the stream has closed. `error` is null if this side closed it, and has `facts.refused` if no process
   * listens at the peer's address. See also `isRefusal`.
   */
  closed(error: AnantaError | null): void;
  dropped(): void;
}

type LaneStream = MessageStream<RaftFrame, WireWelcome>;

type LaneState =
  | { readonly kind: "waiting"; readonly timer: Timer }
  | { readonly kind: "opening"; readonly stream: LaneStream; readonly timer: Timer }
  | { readonly kind: "open"; readonly stream: LaneStream; paused: boolean }
  | { readonly kind: "stopped" };

/** Time limit in ms for the welcome, which needs one round trip and no disk. A slower peer is paused or unreachable. */
const WELCOME_TIMEOUT_MS = 1_000;
/** Time limit in ms for the handshake and the welcome together. A paused machine does not finish a handshake. */
const HANDSHAKE_TIMEOUT_MS = 5_000;
/** (P6) Further time in ms for the long attempt. A resolver asks its next name server after 5 s. */
const LONG_ATTEMPT_MS = 15_000;

const REFUSALS: ReadonlySet<string> = new Set(["PERMISSION_DENIED", "UNAUTHENTICATED", "WRONG_CLUSTER"]);

/** True when the peer answers but refuses this replica, or is refused by it because of its certificate. */
export const isRefusal = (error: AnantaError | null): error is AnantaError =>
  error !== null && REFUSALS.has(error.code);

export class PeerLane {
  readonly #options: PeerLaneOptions;
  #channel: Channel;
  #state: LaneState = { kind: "stopped" };
  #outbox: RaftFrame[] = [];
  #outboxBytes = 0;
  #failures = 0;
  #openingMs = 0;
  #longAttempt: { readonly channel: Channel; readonly stream: LaneStream; readonly timer: Timer } | null = null;
  /** Boot id of the process that last accepted this stream. */
  #acceptedBy: Uint8Array | null = null;

  constructor(options: PeerLaneOptions) {
    this.#options = options;
    this.#channel = options.connect();
  }

  get open(): boolean {
    return this.#state.kind === "open";
  }

  /** Time in ms that the last successful attempt took. */
  get openingMs(): number {
    return this.#openingMs;
  }

  start(): void {
    this.#dial();
  }

  stop(): void {
    const state = this.#state;
    this.#state = { kind: "stopped" };
    if (state.kind === "waiting" || state.kind === "opening") state.timer.cancel();
    if (state.kind === "opening" || state.kind === "open") state.stream.end();
    this.#clearOutbox();
    this.#channel.close();
    this.#endLongAttempt();
  }

  send(bytes: Uint8Array): void {
    const state = this.#state;
    if (state.kind === "open" && !state.paused && this.#outbox.length === 0) {
      if (!state.stream.send({ kind: "encoded", bytes })) state.paused = true;
      return;
    }
    const fits =
      this.#outbox.length < this.#options.outboxMessagesMax &&
      this.#outboxBytes + bytes.length <= this.#options.outboxBytesMax;
    if (state.kind === "waiting" || state.kind === "stopped" || !fits) {
      this.#options.dropped(); // (P1)
      return;
    }
    this.#outbox.push({ kind: "encoded", bytes });
    this.#outboxBytes += bytes.length;
  }

  /**
   * Closes the current stream and its connection, and connects again. If `reason` is an `isRefusal` error, it waits
   * before that.
   */
  redial(reason: string | AnantaError): void {
    const state = this.#state;
    if (state.kind !== "open" && state.kind !== "opening") return;
    const old = this.#channel;
    this.#channel = this.#options.connect(); // (P2)
    const error = typeof reason === "string" ? null : reason;
    this.#closed(state.stream, error);
    state.stream.end(error ?? new AnantaError("UNAVAILABLE", String(reason)));
    old.close();
  }

  /** Connects at once on a new channel, without any back-off: the peer has just connected to us, so it is alive. */
  dialNow(): void {
    if (this.#state.kind !== "waiting") return;
    this.#state.timer.cancel();
    this.#channel.close();
    this.#channel = this.#options.connect();
    this.#failures = 0;
    this.#dial();
  }

  #dial(): void {
    const { clock, hello, lane } = this.#options;
    const stream = this.#channel.open(METHODS[lane]);
    const startMs = clock.nowMs();
    const endMs = startMs + HANDSHAKE_TIMEOUT_MS;
    const wait = (): Timer =>
      clock.setTimer(WELCOME_TIMEOUT_MS, () => {
        if (this.#state.kind === "opening" && this.#channel.isHandshaking() && clock.nowMs() < endMs)
          this.#state = { ...this.#state, timer: wait() }; // (P2)
        else if (this.#longAttempt === null) this.#keepAsLongAttempt(stream);
        else this.redial("no welcome in time");
      });
    this.#state = { kind: "opening", stream, timer: wait() };
    stream.listen({
      message: (welcome) => this.#welcomed(stream, welcome, clock.nowMs() - startMs),
      closed: (error) => {
        if (this.#longAttempt?.stream === stream) this.#endLongAttempt();
        else this.#closed(stream, error ?? null);
      },
      drained: () => this.#drained(stream),
    });
    stream.send({ kind: "encoded", bytes: hello });
  }

  /** (P6) Keeps a timed-out attempt open for `LONG_ATTEMPT_MS`, while new attempts use a new connection. */
  #keepAsLongAttempt(stream: LaneStream): void {
    const timer = this.#options.clock.setTimer(LONG_ATTEMPT_MS, () => this.#endLongAttempt());
    this.#longAttempt = { channel: this.#channel, stream, timer };
    this.#channel = this.#options.connect();
    this.#closed(stream, null);
  }

  #endLongAttempt(): void {
    const attempt = this.#longAttempt;
    this.#longAttempt = null;
    attempt?.timer.cancel();
    attempt?.channel.close();
  }

  #welcomed(stream: LaneStream, welcome: WireWelcome, tookMs: number): void {
    const state = this.#state;
    if (state.kind !== "opening" && state.kind !== "waiting") return;
    const long = this.#longAttempt;
    if (long?.stream === stream) {
      this.#longAttempt = { ...long, channel: this.#channel }; // the connection of the newer attempt is closed instead
      this.#channel = long.channel;
    } else if (state.kind !== "opening" || state.stream !== stream) return;
    state.timer.cancel();
    this.#openingMs = tookMs;
    this.#state = { kind: "open", stream, paused: false };
    this.#endLongAttempt();
    this.#failures = 0;
    const before = this.#acceptedBy;
    this.#acceptedBy = welcome.bootId ?? null;
    const stale = this.#outbox.length > 0 && before !== null && !sameBytes(before, this.#acceptedBy);
    if (stale) this.#clearOutbox(); // (P5)
    this.#options.welcomed(welcome);
    if (stale) this.#options.dropped();
    this.#flush();
  }

  #drained(stream: LaneStream): void {
    if (this.#state.kind !== "open" || this.#state.stream !== stream) return;
    this.#state.paused = false;
    this.#flush();
  }

  #flush(): void {
    let sent = 0;
    while (sent < this.#outbox.length && this.#state.kind === "open" && !this.#state.paused) {
      const frame = this.#outbox[sent]!; // sent < length
      sent++;
      if (frame.kind === "encoded") this.#outboxBytes -= frame.bytes.length;
      if (!this.#state.stream.send(frame)) this.#state.paused = true;
    }
    this.#outbox.splice(0, sent);
  }

  #closed(stream: LaneStream, error: AnantaError | null): void {
    const state = this.#state;
    if ((state.kind !== "opening" && state.kind !== "open") || state.stream !== stream) return;
    if (state.kind === "opening") state.timer.cancel();
    const hadMessages = this.#outbox.length > 0 || state.kind === "open";
    this.#clearOutbox();
    // After a working stream the first attempt is immediate. If it is refused, the process is dead; otherwise it was a
    // short network fault.
    const isDead = error?.facts["refused"] === true;
    if (isDead) this.#channel.close(); // otherwise the channel would reconnect by itself
    this.#state = {
      kind: "waiting",
      timer: this.#options.clock.setTimer(this.#pauseMs(error, isDead), () => {
        if (this.#state.kind !== "waiting") return;
        if (isDead) this.#channel = this.#options.connect();
        this.#dial();
      }),
    };
    if (hadMessages) this.#options.dropped();
    this.#options.closed(error);
  }

  #pauseMs(error: AnantaError | null, isDead: boolean): number {
    const { random, redialMaxMs } = this.#options;
    const drawn = random.nextFloat();
    const earlier = this.#failures++;
    if (isRefusal(error)) return backoffMs(BACKOFF.refusedRaftStream, earlier + 1, () => drawn); // (P3)
    if (earlier === 0) return 0;
    const backoff = isDead ? BACKOFF.deadRaftPeer : { ...BACKOFF.raftStream, maxMs: redialMaxMs }; // (P4)
    return backoffMs(backoff, earlier, () => drawn);
  }

  #clearOutbox(): void {
    this.#outbox = [];
    this.#outboxBytes = 0;
  }
}

const sameBytes = (a: Uint8Array, b: Uint8Array | null): boolean => b !== null && Buffer.compare(a, b) === 0;
