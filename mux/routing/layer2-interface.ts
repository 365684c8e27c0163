/**
 * Answers ARP and neighbour discovery on one interface, for the VIPs that this MUX owns there.
 *
 * (A1) A MUX that owns a VIP and cannot serve it may be cut off from one that can. It probes the network for the VIP,
 *      and stops answering while another device answers. Only a MUX that can serve answers probes, so two MUXes never
 *      both stop.
 * (A2) A MUX that answers a probe also announces the VIP. A MUX therefore probes for each VIP that it gives up, which
 *      corrects the neighbours' caches even if the new owner has never received this MUX's status.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";
import { AddressConflicts } from "./address-conflicts.js";

/** Time in ms for which a MUX still answers for a VIP that another one takes over. */
const OVERLAP_MS = 2_000;
/**
 * Times in ms after taking over a VIP at which it is announced (gratuitous ARP). An announcement can be lost, and a MUX
 * on the other side of a partition keeps answering until it is mute (unserved-vips.ts).
 */
const TELL_AT_MS = [0, 250, 1_000, 2_000, 4_000, 7_000] as const;
/** Pause in ms between rounds of probes (A1). `CALM_PAUSE_MS` replaces it after `CALM_ROUNDS` without a reply. */
const PAUSE_MS = 300;
const CALM_PAUSE_MS = 3_000;
const CALM_ROUNDS = 10;
const ROUND_VIPS_MAX = 256;
/** Answered probe rounds in a row after which this MUX yields a VIP. One answer may be a mere IPv6 announcement. */
const ANSWERS_MIN = 2;

/** Answers neighbours for addresses, see lib/linux/network/address-responder.ts. */
export interface NeighbourResponder {
  answerFor(addresses: readonly IpAddress[], defended: readonly IpAddress[], held: readonly IpAddress[]): void;
  announce(addresses: readonly IpAddress[]): void;
  othersWith(addresses: readonly IpAddress[]): Promise<ReadonlyMap<IpAddress, string>>;
  close(): void;
}

/** The VIPs of an interface by their state at this MUX. */
export interface Share {
  /** VIPs that this MUX owns and can serve. */
  readonly served: readonly IpAddress[];
  /** VIPs that this MUX owns and cannot serve. */
  readonly unserved: readonly IpAddress[];
  /** VIPs that other MUXes own. True: this MUX could serve the VIP, and may keep answering during the hand-over. */
  readonly others: ReadonlyMap<IpAddress, boolean>;
}

interface Unserved {
  isAnswered: boolean;
  isTold: boolean;
  /** Number of rounds in a row in which another device has answered a probe. */
  answers: number;
}

export class Layer2Interface {
  readonly conflicts: AddressConflicts;
  /** VIPs that this MUX answers for, without those that are leaving. */
  held: readonly IpAddress[] = [];
  readonly #clock: Clock;
  readonly #responder: NeighbourResponder;
  readonly #changed: () => void;
  #served: ReadonlySet<IpAddress> = new Set();
  /** Owned VIPs that this MUX cannot serve, in the order of their next probes. */
  #unserved = new Map<IpAddress, Unserved>();
  /** VIPs that another MUX takes over, with the time in ms at which this one stops answering. */
  readonly #leaving = new Map<IpAddress, number>();
  readonly #telling = new Set<Timer>();
  #nextRound: Timer | "running" | null = null;
  #calmRounds = 0;

  /** `changed` is called when probes may have changed `held`. */
  constructor(
    { clock, log }: { readonly clock: Clock; readonly log: Log },
    responder: NeighbourResponder,
    changed: () => void,
  ) {
    this.#clock = clock;
    this.#responder = responder;
    this.#changed = changed;
    this.conflicts = new AddressConflicts({
      clock,
      log,
      othersWith: (vips) => responder.othersWith(vips),
      ended: (vips) => this.#tell(vips),
    });
  }

  /** Sets the VIPs that this MUX owns here. `tellsAll`: announce all of them, not only the new ones. */
  own({ served, unserved, others }: Share, tellsAll: boolean): void {
    const before = new Set(this.held);
    const nowMs = this.#clock.nowMs();
    for (const vip of before) this.#leaving.set(vip, nowMs + OVERLAP_MS);
    for (const vip of this.#leaving.keys()) {
      if (!others.has(vip)) this.#leaving.delete(vip);
      else if (others.get(vip) === false) this.#leaving.set(vip, nowMs);
    }
    this.#tell(served.filter((vip) => tellsAll || !this.#served.has(vip)));
    this.#served = new Set(served);
    const isNew = tellsAll || unserved.some((vip) => !this.#unserved.has(vip));
    this.#unserved = new Map(
      unserved.map((vip) => [
        vip,
        this.#unserved.get(vip) ?? { isAnswered: before.has(vip), isTold: false, answers: 0 },
      ]),
    );
    if (tellsAll) for (const state of this.#unserved.values()) state.isTold = false;
    if (isNew || unserved.length === 0) {
      this.#calmRounds = 0;
      this.#probeIn(0);
    }
    this.conflicts.watch(served);
    this.#answer();
    this.tick();
  }

  /** Stops answering for VIPs whose `OVERLAP_MS` is over. Call it with every tick. */
  tick(): void {
    if (this.#leaving.size === 0) return;
    const left = [...this.#leaving].flatMap(([vip, untilMs]) => (this.#clock.nowMs() >= untilMs ? vip : []));
    if (left.length === 0) return;
    for (const vip of left) this.#leaving.delete(vip);
    this.#answer();
    void this.#responder.othersWith(left); // (A2)
  }

  /** Gives up all VIPs at once. No timer remains. */
  release(): void {
    const others = new Map([...this.held, ...this.#leaving.keys()].map((vip) => [vip, false]));
    this.own({ served: [], unserved: [], others }, false);
    for (const timer of this.#telling) timer.cancel();
    this.#telling.clear();
  }

  close(): void {
    this.release();
    this.#responder.close();
  }

  #answer(): void {
    this.held = [...this.#served, ...[...this.#unserved].flatMap(([vip, { isAnswered }]) => (isAnswered ? vip : []))];
    this.#responder.answerFor([...this.held, ...this.#leaving.keys()], [...this.#served], this.held);
  }

  #tell(vips: readonly IpAddress[]): void {
    for (const delayMs of vips.length > 0 ? TELL_AT_MS : []) {
      const timer = this.#clock.setTimer(delayMs, () => {
        this.#telling.delete(timer);
        this.#responder.announce(vips.filter((vip) => this.#served.has(vip)));
      });
      this.#telling.add(timer);
    }
  }

  #probeIn(delayMs: number): void {
    if (this.#nextRound === "running") return;
    this.#nextRound?.cancel();
    this.#nextRound = this.#unserved.size === 0 ? null : this.#clock.setTimer(delayMs, () => void this.#probe());
  }

  /** Runs one round of probes for the unserved VIPs (A1). */
  async #probe(): Promise<void> {
    this.#nextRound = "running";
    const asked = [...this.#unserved.keys()].slice(0, ROUND_VIPS_MAX);
    const answered = await this.#responder.othersWith(asked);
    this.#nextRound = null;
    if (this.#unserved.size === 0) return;
    for (const vip of asked) {
      const state = this.#unserved.get(vip);
      if (state === undefined) continue;
      this.#unserved.delete(vip);
      this.#unserved.set(vip, state);
      state.answers = answered.has(vip) ? state.answers + 1 : 0;
      if (state.answers === 0 && !state.isTold) this.#responder.announce([vip]);
      if (state.answers === 0 || state.answers >= ANSWERS_MIN) state.isAnswered = state.isTold = state.answers === 0;
    }
    this.#calmRounds = answered.size > 0 ? 0 : this.#calmRounds + 1;
    this.#answer();
    this.#probeIn(this.#calmRounds < CALM_ROUNDS ? PAUSE_MS : CALM_PAUSE_MS);
    this.#changed();
  }
}
