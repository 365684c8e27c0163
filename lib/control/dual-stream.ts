/**
 * Two streams to two different replicas, one of them active. MUXes and Host Agents use them to stay connected to the
 * Managers while a replica is dead or paused.
 *
 *     slot A   waiting --> opening --> ready  ==== active: projection, acknowledgements, requests
 *     slot B   waiting --> opening --> ready  ---- standby: heartbeats only
 *
 * A slot opens a stream to the next replica of a seeded rotation, sends a hello and waits for the welcome. The first
 * slot that is ready becomes active. When the active stream closes or falls silent, the other one becomes active
 * immediately, in the same event-loop turn. The empty slot connects to another replica, after a bounded random pause if
 * replicas refuse it. The user may name a preferred replica: if neither stream leads there, the standby is moved to it,
 * once and after a random delay.
 *
 * (S1) The two streams never lead to the same replica. With only one known address there is one stream.
 * (S2) At most one stream is active. `activated` is called before messages of the stream are passed on as active.
 * (S3) No event of a stream is passed on after the stream was given up.
 * (S4) A pause of this process does not count as silence of the replica: late timers extend the time limit.
 * (S5) A stream is active at most once, until it ends. Requests made on it while it was active end with it.
 * (S6) `openMs` and `silenceMs` grow with slow answers, and when they expire while no other replica is usable. A slow
 * name server or a busy replica would otherwise never be reached.
 * (S7) A pause that a replica has announced does not count as silence.
 * (S8) A single configured address that is in no list of replicas is an alias for all of them, like a Kubernetes
 * Service. The alias is used while no listed replica answers, because all listed ones may have been replaced.
 */
import { AnantaError } from "../core/errors.js";
import { Patience } from "../core/patience.js";
import type { Random } from "../core/random.js";
import { backoffMs, isTransient } from "../core/retry.js";
import type { Clock, Log, Method, Network, Timer } from "../runtime/env.js";
import { untilNext } from "../runtime/periodic.js";
import { Line, type ReplicaStream } from "./replica-line.js";

export type { ReplicaStream };

export interface DualStreamTimings {
  /** A ready stream without a message for this time in ms is given up. */
  readonly silenceMs: number;
  /** Time limit in ms from opening a stream to its welcome. */
  readonly openMs: number;
  /** Limits in ms of the pause before another attempt, see `Backoff`. */
  readonly retryMinMs: number;
  readonly retryMaxMs: number;
}

export interface DualStreamUser<Out, In> {
  /** Returns the first message of a new stream. */
  hello(): Out;
  /** Returns true for the message that makes the stream ready. Throws an `AnantaError` to refuse the replica. */
  isWelcome(message: In): boolean;
  /** Called for every message, including the welcome. */
  message(message: In, stream: ReplicaStream<Out>, isActive: boolean): void;
  /** Called when the stream becomes the active one. */
  activated(stream: ReplicaStream<Out>): void;
  /** Called when a ready stream has ended, before `activated` is called for its replacement. */
  lost?(stream: ReplicaStream<Out>): void;
  /** Called when no stream is active any more, until the next `activated`. */
  deactivated(): void;
  writable(stream: ReplicaStream<Out>): void;
}

export interface DualStreamOptions<Out, In> {
  readonly clock: Clock;
  readonly random: Random;
  readonly network: Network;
  readonly log: Log;
  readonly method: Method<Out, In>;
  /** Addresses of the replicas, at least one. */
  readonly addresses: readonly string[];
  readonly timings: DualStreamTimings;
  readonly user: DualStreamUser<Out, In>;
}

type Slot<Out, In> =
  | { readonly kind: "idle" }
  | { readonly kind: "waiting"; readonly timer: Timer }
  | { readonly kind: "opening"; readonly line: Line<Out, In>; readonly timer: Timer }
  | { readonly kind: "ready"; readonly line: Line<Out, In> };

/** A stream that was ready for this time in ms resets the back-off. */
const PROVEN_MS = 1_000;
/** Maximum factor by which the delay between attempts to reach the preferred replica grows. */
const PREFER_SLOWEST = 32;
/**
 * Range in ms of the random delay before the first attempt after a working stream. It spreads the clients of a replica
 * that has restarted.
 */
const FIRST_RETRY_MS = 50;
/** (S6) Time in ms up to which `openMs` grows. A resolver asks its second name server after 5 s. */
const OPEN_MAX_MS = 12_000;
/** (S6) Time in ms up to which `silenceMs` grows. */
const SILENCE_MAX_MS = 3_000;

export class DualStream<Out, In> {
  readonly #options: DualStreamOptions<Out, In>;
  readonly #random: Random;
  readonly #opening: Patience;
  readonly #silence: Patience;
  /** Replica addresses in the shuffled order in which this client tries them. */
  #rotation: readonly string[];
  readonly #slots: [Slot<Out, In>, Slot<Out, In>] = [{ kind: "idle" }, { kind: "idle" }];
  readonly #failures: [number, number] = [0, 0];
  /** (S8) The only configured address, as long as no list of replicas contains it; otherwise null. */
  #alias: string | null;
  #nextInRotation = 0;
  #active: Line<Out, In> | null = null;
  #check: Timer | null = null;
  #checkedAtMs = 0;
  #switches = 0;
  #preferred: string | null = null;
  /** Attempts since the preferred replica was set, or since a stream to it lasted `PROVEN_MS`. */
  #preferredTries = 0;
  #preferWithinMs = 0;
  #turn: Timer | null = null;

  constructor(options: DualStreamOptions<Out, In>) {
    this.#options = options;
    this.#random = options.random.fork();
    this.#opening = new Patience(options.timings.openMs, OPEN_MAX_MS);
    this.#silence = new Patience(options.timings.silenceMs, SILENCE_MAX_MS);
    this.#rotation = shuffled(options.addresses, this.#random);
    this.#alias = options.addresses.length === 1 ? (options.addresses[0] ?? null) : null;
  }

  start(): void {
    this.#checkedAtMs = this.#options.clock.nowMs();
    this.#scheduleCheck();
    this.#open(0);
    if (this.#rotation.length > 1) this.#open(1);
  }

  stop(): void {
    this.#check?.cancel();
    this.#check = null;
    this.#turn?.cancel();
    this.#turn = null;
    this.#active = null;
    for (const index of [0, 1] as const) this.#empty(index);
  }

  /** Active stream, or null. */
  get active(): ReplicaStream<Out> | null {
    return this.#active;
  }

  /** Standby stream if it is ready, or null. */
  get standby(): ReplicaStream<Out> | null {
    const slot = this.#slots.find((candidate) => candidate.kind === "ready" && candidate.line !== this.#active);
    return slot?.kind === "ready" ? slot.line : null;
  }

  /** Stream to the preferred replica if it is ready, active or not. */
  get preferred(): ReplicaStream<Out> | null {
    const slot = this.#slots.find(
      (candidate) => candidate.kind === "ready" && candidate.line.address === this.#preferred,
    );
    return slot?.kind === "ready" ? slot.line : null;
  }

  /** Address of the preferred replica, or null. */
  get preferredAddress(): string | null {
    return this.#preferred;
  }

  /** Number of times the standby replaced the active stream. */
  get switches(): number {
    return this.#switches;
  }

  /**
   * Makes the standby the active stream and closes the other one, whose slot opens a new stream. If the old stream were
   * kept, updates still in transit on it would arrive after a later `activate`, with a gap in between (S5). Returns
   * false when there is no standby.
   */
  switchOver(reason: string): boolean {
    const other = this.standby as Line<Out, In> | null;
    if (other === null) return false;
    this.#options.log.info("switching to the other replica", {
      from: this.#active?.address ?? null,
      to: other.address,
      reason,
    });
    const before = this.#active;
    this.#activate(other);
    if (before !== null) this.replace(before, "not active any more"); // (S5)
    return true;
  }

  /** (S7) Extends the silence limit after the replica announced that its next message may be `pauseMs` late. */
  expectPause(stream: ReplicaStream<Out>, pauseMs: number): void {
    if (pauseMs === 0 || this.#check === null) return;
    this.#checkedAtMs = this.#options.clock.nowMs();
    for (const slot of this.#slots)
      if (slot.kind === "ready" && slot.line === stream)
        slot.line.heardAtMs = Math.max(slot.line.heardAtMs, this.#checkedAtMs + pauseMs);
    this.#check.cancel();
    this.#scheduleCheck();
  }

  /** Closes a stream and connects its slot to another replica. */
  replace(stream: ReplicaStream<Out>, reason: string): void {
    const index = this.#slots.findIndex(
      (slot) => (slot.kind === "opening" || slot.kind === "ready") && slot.line === stream,
    );
    if (index === 0 || index === 1) this.#fail(index, reason);
  }

  /**
   * Replaces both streams, because their hello is out of date. The active stream is closed last, so that the standby
   * does not become active for a moment.
   */
  replaceAll(reason: string): void {
    const isActive = (index: 0 | 1): boolean => {
      const slot = this.#slots[index];
      return slot.kind === "ready" && slot.line === this.#active;
    };
    for (const index of isActive(0) ? ([1, 0] as const) : ([0, 1] as const)) this.#fail(index, reason);
  }

  /**
   * Names the replica that one of the streams should lead to if possible. The standby moves there after a random time
   * below `withinMs`, because all clients learn of a new preferred replica at the same time.
   */
  prefer(address: string, withinMs: number): void {
    if (address === this.#preferred) return;
    this.#preferred = address;
    this.#preferWithinMs = withinMs;
    this.#preferredTries = 0;
    this.#preferSoon();
  }

  /** Replaces the list of replicas. A stream to a replica that is no longer listed is replaced. */
  setAddresses(addresses: readonly string[]): void {
    const known = new Set(addresses);
    if (this.#alias !== null && known.has(this.#alias)) this.#alias = null;
    if (known.size === 0 || (known.size === this.#rotation.length && this.#rotation.every((one) => known.has(one))))
      return;
    this.#options.log.info("the replicas have changed", { replicas: [...known].join(",") });
    this.#rotation = shuffled(addresses, this.#random);
    this.#nextInRotation = 0;
    for (const index of [0, 1] as const) {
      const slot = this.#slots[index];
      if ((slot.kind === "opening" || slot.kind === "ready") && !known.has(slot.line.address))
        this.#fail(index, "no replica any more");
      else if (slot.kind === "idle" && this.#check !== null && known.size > 1) this.#open(index);
    }
    this.#preferSoon(); // the preferred replica may be new in the list
  }

  /** Moves the standby to the preferred replica after a random time. The time grows with each failed attempt. */
  #preferSoon(): void {
    this.#turn?.cancel();
    this.#turn = null;
    if (this.#check === null || this.#preferred === null || this.#isDialled(this.#preferred)) return;
    const withinMs = this.#preferWithinMs * Math.min(PREFER_SLOWEST, 2 ** this.#preferredTries);
    const share = this.#random.nextFloat();
    const waitMs = withinMs * (this.#preferredTries === 0 ? share : 0.5 + 0.5 * share);
    this.#turn = this.#options.clock.setTimer(waitMs, () => {
      this.#turn = null;
      this.#connectPreferred();
    });
  }

  #connectPreferred(): void {
    const address = this.#preferred;
    if (address === null || this.#isDialled(address) || !this.#rotation.includes(address)) return;
    const index = this.#slots.findIndex((slot) => slot.kind !== "ready" || slot.line !== this.#active);
    if (this.#active === null || (index !== 0 && index !== 1)) {
      this.#preferSoon(); // first get any stream, then the preferred one
      return;
    }
    this.#preferredTries++;
    this.#options.log.debug("leading the standby to the preferred replica", { replica: address });
    this.#empty(index);
    this.#open(index, address);
  }

  #isDialled(address: string | null): boolean {
    return this.#slots.some(
      (slot) => (slot.kind === "opening" || slot.kind === "ready") && slot.line.address === address,
    );
  }

  #open(index: 0 | 1, preferred: string | null = null): void {
    const { clock, network, method, timings, user } = this.#options;
    const address = preferred ?? this.#nextAddress(index);
    if (address === null) {
      this.#slots[index] = { kind: "waiting", timer: clock.setTimer(timings.retryMaxMs, () => this.#open(index)) };
      return;
    }
    const line = new Line(network.connect(address), method, clock.nowMs());
    const openMs = this.#opening.limitMs(clock.nowMs());
    const timer = clock.setTimer(openMs, () => {
      if (this.#active === null) this.#opening.waited(openMs, clock.nowMs()); // (S6)
      this.#fail(index, "no welcome");
    });
    this.#slots[index] = { kind: "opening", line, timer };
    line.listen({
      message: (message) => this.#receive(index, line, message),
      closed: (error) =>
        this.#fail(index, error === null ? "closed" : `${error.code}: ${error.message}`, isRefusal(error)),
      writable: () => user.writable(line),
    });
    line.send(user.hello());
  }

  /** (S1) Next address of the rotation that the other slot does not use. */
  #nextAddress(index: 0 | 1): string | null {
    const other = this.#slots[1 - index];
    const taken = other?.kind === "opening" || other?.kind === "ready" ? other.line.address : null;
    const isAliasDue = this.#active === null && this.#failures[index] > 1;
    const rotation = this.#alias !== null && isAliasDue ? [...this.#rotation, this.#alias] : this.#rotation; // (S8)
    for (let tries = 0; tries < rotation.length; tries++) {
      const address = rotation[this.#nextInRotation % rotation.length];
      this.#nextInRotation++;
      if (address !== undefined && address !== taken) return address;
    }
    return null;
  }

  #receive(index: 0 | 1, line: Line<Out, In>, message: In): void {
    const { clock, log, user } = this.#options;
    const slot = this.#slots[index];
    const nowMs = clock.nowMs();
    (slot.kind === "opening" ? this.#opening : this.#silence).waited(nowMs - line.heardAtMs, nowMs); // (S6)
    line.heardAtMs = Math.max(line.heardAtMs, nowMs);
    if (slot.kind === "opening") {
      let welcome: boolean;
      try {
        welcome = user.isWelcome(message);
      } catch (caught) {
        const error = AnantaError.from(caught);
        this.#fail(index, `refused the replica: ${error.code}: ${error.message}`, true);
        return;
      }
      if (welcome) {
        slot.timer.cancel();
        line.readyAtMs = nowMs;
        this.#slots[index] = { kind: "ready", line };
        log.debug("stream to a replica is ready", { replica: line.address });
      }
      user.message(message, line, false);
      if (welcome && !line.isOver && this.#active === null) this.#activate(line);
      if (welcome && !line.isOver) this.#leaveAlias();
      return;
    }
    user.message(message, line, line === this.#active);
  }

  /** (S1), (S8) Closes the stream to the alias once both streams are ready: both may lead to the same replica. */
  #leaveAlias(): void {
    const alias = [this.#active, this.standby].find((line) => line?.address === this.#alias);
    if (alias && this.standby !== null) this.replace(alias, "a listed replica answers");
  }

  #activate(line: Line<Out, In>): void {
    if (this.#active !== null) this.#switches++;
    this.#active = line;
    this.#options.user.activated(line); // (S2)
  }

  /**
   * Handles the end of the slot's stream: the other stream becomes active immediately, and the slot looks for another
   * replica.
   */
  #fail(index: 0 | 1, reason: string, refusal = false): void {
    const { clock, log, user } = this.#options;
    const slot = this.#slots[index];
    if (slot.kind !== "opening" && slot.kind !== "ready") return;
    const { line } = slot;
    const proven = slot.kind === "ready" && clock.nowMs() - line.readyAtMs >= PROVEN_MS;
    const wasActive = line === this.#active;
    this.#empty(index);
    this.#failures[index] = proven ? 0 : this.#failures[index] + 1;
    if (line.address === this.#preferred) {
      if (proven) this.#preferredTries = 0;
      this.#preferSoon();
    }
    const fields = { replica: line.address, reason, wasActive };
    if (refusal) log.warn("stream to a replica was refused", fields); // an operator may have to act
    else if (slot.kind === "ready") log.info("stream to a replica is over", fields);
    else log.debug("stream to a replica did not open", fields);
    const pauseMs = this.#pauseMs(this.#failures[index]);
    this.#slots[index] = { kind: "waiting", timer: clock.setTimer(pauseMs, () => this.#open(index)) };
    if (!wasActive) return;
    const other = this.standby as Line<Out, In> | null;
    if (other !== null) this.#activate(other);
    else {
      this.#active = null;
      user.deactivated();
    }
  }

  #pauseMs(failures: number): number {
    const random = (): number => this.#random.nextFloat();
    const { retryMinMs: minMs, retryMaxMs: maxMs } = this.#options.timings;
    return failures === 0 ? random() * FIRST_RETRY_MS : backoffMs({ minMs, maxMs }, failures, random);
  }

  /** Clears the slot and ends the timer or stream of its state. */
  #empty(index: 0 | 1): void {
    const slot = this.#slots[index];
    this.#slots[index] = { kind: "idle" };
    if (slot.kind === "waiting" || slot.kind === "opening") slot.timer.cancel();
    if (slot.kind !== "opening" && slot.kind !== "ready") return;
    slot.line.close();
    if (slot.kind === "ready" && this.#check !== null) this.#options.user.lost?.(slot.line);
  }

  #scheduleCheck(): void {
    const { clock, timings } = this.#options;
    // The check is aligned with the process's other timers, unless a stream's silence limit expires earlier.
    const periodMs = timings.silenceMs / 3;
    const heardAtMs = Math.min(...this.#slots.map((slot) => (slot.kind === "ready" ? slot.line.heardAtMs : Infinity)));
    const leftMs = heardAtMs + this.#silence.limitMs(clock.nowMs()) - clock.nowMs();
    const pauseMs = heardAtMs === Infinity ? 0 : heardAtMs - clock.nowMs();
    // (S7) During an announced pause, check only after the next message is due. That message reschedules the check.
    const dueMs = pauseMs > 0 ? pauseMs + 2 * periodMs : untilNext(clock, periodMs);
    const waitMs = Math.min(dueMs, leftMs > 0 ? leftMs : Infinity);
    this.#check = clock.setTimer(waitMs, () => {
      const nowMs = clock.nowMs();
      const lateMs = nowMs - this.#checkedAtMs - waitMs;
      this.#checkedAtMs = nowMs;
      this.#scheduleCheck();
      for (const index of [0, 1] as const) {
        const slot = this.#slots[index];
        if (slot.kind !== "ready") continue;
        if (lateMs > periodMs / 2) slot.line.heardAtMs += lateMs; // (S4)
        const silenceMs = this.#silence.limitMs(nowMs);
        if (nowMs - slot.line.heardAtMs < silenceMs) continue;
        if (slot.line === this.#active && this.standby === null) this.#silence.waited(silenceMs, nowMs); // (S6)
        this.#fail(index, "silent");
      }
    });
  }
}

/** True for a permanent refusal, unlike an outage: another cluster, or a DIP that belongs to another host. */
const isRefusal = (error: AnantaError | null): boolean => error !== null && !isTransient(error.code);

function shuffled(addresses: readonly string[], random: Random): readonly string[] {
  const order = [...new Set(addresses)];
  for (let i = order.length - 1; i > 0; i--) {
    const j = random.below(i + 1);
    [order[i], order[j]] = [order[j]!, order[i]!]; // both indexes are in [0, length)
  }
  return order;
}
