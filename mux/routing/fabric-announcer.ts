/**
 * Announces VIPs to the router of the embedded site: the whole list every 250 ms, in one datagram
 * (lib/dataplane/fabric-frame.ts). When a MUX dies, its announcements stop, and the router removes its routes after the
 * hold time, as after a lost BGP session. If the list is too long for a datagram, only its beginning is announced.
 */
import { bisect } from "../../lib/core/bisect.js";
import type { IpAddress } from "../../lib/core/brands.js";
import { encodeAnnouncement } from "../../lib/dataplane/fabric-frame.js";
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";
import type { RouteAnnouncer, RouterSessionStatus, SelfTest } from "./route-announcer.js";

/** Interval of announcements in ms: four per hold time of the router, so three may be lost. */
const ANNOUNCE_MS = 250;
const HOLD_TIME_MS = 1_000;
/**
 * Number of times that a withdrawal is sent, since datagrams can be lost. If all are lost, the hold time ends the
 * routes.
 */
const WITHDRAWALS = 3;
const WITHDRAW_AGAIN_MS = 20;

export interface FabricAnnouncerOptions {
  readonly clock: Clock;
  readonly log: Log;
  readonly name: string;
  readonly address: IpAddress;
  /**
   * Sends a frame to the router, from the socket that receives packets: the router sends packets to the source of the
   * frame.
   */
  readonly send: (frame: Uint8Array) => void;
  readonly selfTest: SelfTest;
}

export class FabricAnnouncer implements RouteAnnouncer {
  readonly drainMs = 0;
  readonly problem = null;
  readonly sessions: readonly RouterSessionStatus[] = [];
  readonly #options: FabricAnnouncerOptions;
  #wanted: readonly IpAddress[] = [];
  #announced: readonly IpAddress[] = [];
  #withdrawalsLeft = 0;
  #sequence = 0;
  #timer: Timer | null = null;
  #isHealthy = true;
  /** Number of VIPs in `#wanted` that are not announced for lack of room. */
  #leftOut = 0;

  constructor(options: FabricAnnouncerOptions) {
    this.#options = options;
  }

  get announced(): readonly IpAddress[] {
    return this.#announced;
  }

  start(): void {
    this.#timer ??= this.#options.clock.setTimer(ANNOUNCE_MS, () => this.#beat());
  }

  announce(vips: readonly IpAddress[]): void {
    if (vips.length === 0) {
      this.withdraw();
      return;
    }
    if (isSameSet(vips, this.#wanted)) return;
    this.#wanted = [...vips];
    this.#sendNow();
  }

  withdraw(): void {
    this.#wanted = [];
    if (this.#announced.length > 0) this.#sendNow();
  }

  /** Withdraws at once, without a grace period: the embedded router moves flows immediately. */
  drain(): void {
    this.withdraw();
  }

  stop(): void {
    this.withdraw();
    // Sends all repetitions now, because the caller closes the socket after this.
    for (; this.#withdrawalsLeft > 0; this.#withdrawalsLeft--) this.#send([]);
    this.#timer?.cancel();
    this.#timer = null;
  }

  #beat(): void {
    this.#timer = null;
    if (this.#wanted.length > 0 || this.#announced.length > 0 || this.#withdrawalsLeft > 0) this.#sendNow();
    else this.start();
  }

  /** Sends the current list, and schedules the next announcement. */
  #sendNow(): void {
    const { clock, log, selfTest } = this.#options;
    const healthy = this.#wanted.length === 0 || selfTest();
    if (healthy !== this.#isHealthy) {
      this.#isHealthy = healthy;
      if (healthy) log.info("self-test passes again: announcing", {});
      else log.error("self-test fails: withdrawing all routes", {});
    }
    const vips = healthy ? this.#wanted : [];
    if (vips.length > 0) this.#withdrawalsLeft = 0;
    else if (this.#announced.length > 0) this.#withdrawalsLeft = WITHDRAWALS;
    this.#announced = vips.length > 0 || this.#withdrawalsLeft > 0 ? this.#send(vips) : [];
    if (vips.length > 0) this.#logLeftOut(vips.length - this.#announced.length);
    if (this.#withdrawalsLeft > 0) this.#withdrawalsLeft--;
    this.#timer?.cancel();
    this.#timer = clock.setTimer(this.#withdrawalsLeft > 0 ? WITHDRAW_AGAIN_MS : ANNOUNCE_MS, () => this.#beat());
  }

  /** Announces as many VIPs as fit into a datagram, and returns them. */
  #send(vips: readonly IpAddress[]): readonly IpAddress[] {
    const { name, address, send } = this.#options;
    const sequence = ++this.#sequence;
    const frameOf = (count: number): Uint8Array | null =>
      encodeAnnouncement({ mux: name, address, vips: vips.slice(0, count), holdTimeMs: HOLD_TIME_MS, sequence });
    let count = vips.length;
    let frame = frameOf(count);
    if (frame === null) {
      // The longest list that fits. An empty list always does.
      count = bisect(1, count, (length) => frameOf(length) !== null) - 1;
      frame = frameOf(count);
    }
    if (frame !== null) send(frame);
    return vips.slice(0, count);
  }

  /** Logs the number once per change, not with every repetition. */
  #logLeftOut(leftOut: number): void {
    if (leftOut === this.#leftOut) return;
    this.#leftOut = leftOut;
    const { log } = this.#options;
    const announced = this.#announced.length;
    if (leftOut > 0) log.error("not all VIPs can be announced: too many for a datagram", { announced, leftOut });
    else log.info("all VIPs are announced again", { announced });
  }
}

function isSameSet(a: readonly IpAddress[], b: readonly IpAddress[]): boolean {
  if (a.length !== b.length) return false;
  const known = new Set(b);
  return a.every((vip) => known.has(vip));
}
