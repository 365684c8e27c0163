/**
 * One BFD session with a router on the same network (RFC 5880 §6, RFC 5881), in asynchronous mode. Both ends send a
 * packet every 50 ms or more, and `multiplier` intervals without a packet take the session down. The session has no
 * clock: its owner passes received packets to it, and calls `tick` at `wakeAtMs`, which each packet may change.
 *
 *              the router says:      down                    init, up
 *     down  ------------------->  init  ------------------->   up
 *       ^                            (init, up: straight to up)  |
 *       +--- silence; the router says down or admin-down --------+
 *
 * (F1) The time of the next periodic packet follows from the last one and the intervals that apply at this moment. A
 *      router that asks for a shorter interval gets it at once (§6.8.3), because it shortens its detection time too.
 * (F2) Each packet of the router triggers at most two replies, and all replies share `REPLIES_PER_SECOND`.
 */
import { asksForAuthentication, DIAGNOSTIC, encodeBfd, parseBfd, type BfdPacket, type BfdState } from "./packet.js";

/** Minimum interval in ms of packets before the session is up (RFC 5880 §6.8.3). */
const SLOW_MS = 1_000;
/** Rate limit of replies (F2). A router that polls with every packet needs 27 a second at 50 ms less jitter. */
const REPLIES_PER_SECOND = 40;

/**
 * Reason why a session is not up. "silent": the router sends nothing. "authentication": the router requires it.
 * "unheard": the router sends, but does not accept this end's packets. "switched-off": the router signals admin-down.
 */
export type BfdObstacle = "silent" | "authentication" | "unheard" | "switched-off";

export interface BfdOptions {
  readonly intervalMs: number;
  readonly multiplier: number;
  /** Not 0, and unique among the sessions of this machine. */
  readonly discriminator: number;
  /** Returns a number in [0, 1), for the jitter of the send interval. */
  readonly random: () => number;
  readonly send: (packet: Uint8Array) => void;
}

export class BfdSession {
  readonly #options: BfdOptions;
  #state: BfdState = "down";
  #diagnostic = DIAGNOSTIC.none;
  /** Latest packet of the router. Null: there is none, or the detection time has passed since. */
  #peer: BfdPacket | null = null;
  #silentAtMs = Infinity;
  #sentAtMs = -Infinity;
  /** Share of the interval that the next periodic packet waits: 75 to 90 % (RFC 5880 §6.8.7). */
  #jitter = 1;
  /** True once the session is up and until the router has confirmed the shorter interval (RFC 5880 §6.5). */
  #isPolling = false;
  /** True while this machine cannot forward packets. The session then stays down. */
  #isSuspended = false;
  #wantsAuthentication = false;
  #replies = 0;
  #repliesSinceMs = -Infinity;

  constructor(options: BfdOptions) {
    this.#options = options;
  }

  get state(): BfdState {
    return this.#state;
  }

  /** True if the router has ended BFD on purpose, which says nothing about the path (RFC 5882 §3.2). */
  get isEndedByRouter(): boolean {
    return this.#peer?.state === "admin-down";
  }

  /** Null: the session is up. */
  get obstacle(): BfdObstacle | null {
    if (this.#state === "up") return null;
    if (this.#peer === null) return this.#wantsAuthentication ? "authentication" : "silent";
    return this.isEndedByRouter ? "switched-off" : "unheard";
  }

  get wakeAtMs(): number {
    return Math.max(0, Math.min(this.#sendAtMs, this.#silentAtMs));
  }

  tick(nowMs: number): void {
    if (nowMs >= this.#silentAtMs) {
      this.#peer = null; // §6.8.1: the router's discriminator is forgotten
      this.#silentAtMs = Infinity;
      if (this.#state === "up" || this.#state === "init") {
        this.#enter("down", DIAGNOSTIC.detectionTimeExpired);
        this.#transmit(nowMs);
      }
    }
    if (nowMs >= this.#sendAtMs) this.#transmit(nowMs);
  }

  /** RFC 5880 §6.8.6. */
  receive(bytes: Uint8Array, nowMs: number): void {
    const packet = parseBfd(bytes);
    if (packet === null) this.#wantsAuthentication ||= asksForAuthentication(bytes);
    if (packet === null || this.#state === "admin-down") return;
    if (packet.yourDiscriminator !== 0 && packet.yourDiscriminator !== this.#options.discriminator) return;
    this.#wantsAuthentication = false;
    this.#peer = packet;
    this.#silentAtMs = nowMs + packet.detectMultiplier * Math.max(this.#options.intervalMs, packet.desiredMinTxMs);
    if (packet.isFinal) this.#isPolling = false;
    if (this.#isSuspended) return;
    const before = this.#state;
    this.#follow(packet.state);
    if (packet.isPoll && this.#mayReply(nowMs)) this.#send(true);
    if (this.#state !== before && this.#mayReply(nowMs)) this.#transmit(nowMs);
  }

  /**
   * Takes the session down until `resume`, so that routers use other paths. Sends "down" once, and nothing after that:
   * a second packet would move the router on to "init", and a busy BIRD that never sees "down" keeps the routes.
   */
  suspend(nowMs: number): void {
    if (this.#isSuspended || this.#state === "admin-down") return;
    this.#isSuspended = true;
    this.#enter("down", DIAGNOSTIC.forwardingPlaneReset);
    this.#transmit(nowMs);
  }

  resume(): void {
    this.#isSuspended = false;
  }

  /** Ends the session on purpose, so that the router does not count it as a failure. */
  stop(): void {
    this.#enter("admin-down", DIAGNOSTIC.adminDown);
    this.#silentAtMs = Infinity;
    this.#send(false);
  }

  #follow(peerState: BfdState): void {
    const isPeerComing = peerState === "init" || peerState === "up";
    if (this.#state === "up") {
      if (!isPeerComing) this.#enter("down", DIAGNOSTIC.neighbourDown);
    } else if (this.#state === "init") {
      if (isPeerComing) this.#enter("up", DIAGNOSTIC.none);
      else if (peerState === "admin-down") this.#enter("down", DIAGNOSTIC.neighbourDown);
    } else if (peerState === "down") this.#enter("init", this.#diagnostic);
    else if (peerState === "init") this.#enter("up", DIAGNOSTIC.none);
  }

  #enter(state: BfdState, diagnostic: number): void {
    this.#state = state;
    this.#diagnostic = diagnostic;
    this.#isPolling = this.#desiredMinTxMs < SLOW_MS;
  }

  get #desiredMinTxMs(): number {
    const { intervalMs } = this.#options;
    return this.#state === "up" ? intervalMs : Math.max(SLOW_MS, intervalMs);
  }

  /** Time of the next periodic packet (F1). Infinity: the router wants none (§6.8.7), or this end is silent. */
  get #sendAtMs(): number {
    const peer = this.#peer;
    const isOnDemand = peer?.isDemand === true && peer.state === "up" && this.#state === "up" && !this.#isPolling;
    const isSilent = this.#state === "admin-down" || this.#isSuspended;
    if (isSilent || peer?.requiredMinRxMs === 0 || isOnDemand) return Infinity;
    return this.#sentAtMs + Math.max(this.#desiredMinTxMs, peer?.requiredMinRxMs ?? 0) * this.#jitter;
  }

  /** Rate limit of the replies (F2). */
  #mayReply(nowMs: number): boolean {
    if (nowMs - this.#repliesSinceMs >= 1_000) {
      this.#repliesSinceMs = nowMs;
      this.#replies = 0;
    }
    return ++this.#replies <= REPLIES_PER_SECOND;
  }

  /** Sends a packet and restarts the send interval. */
  #transmit(nowMs: number): void {
    this.#sentAtMs = nowMs;
    this.#jitter = 0.75 + this.#options.random() * 0.15;
    this.#send(false);
  }

  #send(isFinal: boolean): void {
    const { intervalMs, multiplier, discriminator, send } = this.#options;
    send(
      encodeBfd({
        state: this.#state,
        diagnostic: this.#diagnostic,
        isPoll: this.#isPolling && !isFinal,
        isFinal,
        isDemand: false,
        detectMultiplier: multiplier,
        myDiscriminator: discriminator,
        yourDiscriminator: this.#peer?.myDiscriminator ?? 0,
        desiredMinTxMs: this.#desiredMinTxMs,
        requiredMinRxMs: intervalMs,
      }),
    );
  }
}
