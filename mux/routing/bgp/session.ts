/**
 * One BGP session with a router (RFC 4271 §8). It announces host routes and learns none. The session is a state machine
 * without a clock: its owner passes the events of the TCP connection to it, and calls `tick` at `wakeAtMs`.
 *
 *     idle --retry time--> connecting --TCP--> open-sent --OPEN--> open-confirm --KEEPALIVE--> established
 *      ^                       |                  |                     |                         |
 *      +------ failure: NOTIFICATION either way, silence, closed connection, BFD down -------------+
 *
 * (B1) Routes are sent only in `established`, and each change only once. The router forgets them when the session ends,
 *      or keeps them as its last resort until the next session has sent all routes.
 * (B2) If the router is silent for the hold time, this end closes the session. Stalls of this process do not count.
 * (B3) UPDATEs of the router reset the hold timer and are otherwise ignored.
 * (B4) If the router reads nothing for the send hold time, the kernel closes the connection.
 * (B5) The router cannot make this end send much: ROUTE-REFRESH is answered at most once in `REFRESH_MS`.
 */
import { familyOf, type AddressFamily } from "../../../lib/core/address.js";
import { assertNever } from "../../../lib/core/assert.js";
import type { IpAddress } from "../../../lib/core/brands.js";
import { BACKOFF, backoffMs } from "../../../lib/core/retry.js";
import { adviceFor, closedAdvice, familyAdvice, silenceAdvice, wrongAsAdvice, type SessionIdentity } from "./advice.js";
import { GRACEFUL_SHUTDOWN, type Community } from "./community.js";
import { MessageReader, type ReceivedMessage } from "./message-reader.js";
import {
  BAD_PEER_AS,
  BAD_ROUTER_ID,
  BFD_DOWN,
  describeFault,
  encodeNotification,
  HOLD_TIMER_EXPIRED,
  parseNotification,
  shutdown,
} from "./notification.js";
import { encodeOpen, parseOpen, type PeerOpen } from "./open.js";
import { encodeAnnouncements, encodeEndOfRoutes, encodeWithdrawals, type NextHops } from "./update.js";
import { AFI, fault, KEEPALIVE, message, NOTIFICATION, OPEN, ROUTE_REFRESH, type Fault } from "./wire.js";
import { isEqual } from "../../../lib/core/equal.js";
import { groupBy } from "../../../lib/core/group-by.js";

const FAMILIES = ["ipv4", "ipv6"] as const;

/** Maximum time in ms to open a TCP connection. The kernel repeats its SYN after 1 and 3 s. */
const CONNECT_MS = 5_000;
/** Maximum time in ms from the connection to the router's OPEN. */
const OPEN_MS = 10_000;
/** After a session has lasted this time in ms, the next failure starts the retry backoff from its minimum. */
const STABLE_MS = 30_000;
/** Minimum time in ms between two answers to ROUTE-REFRESH (B5). */
const REFRESH_MS = 1_000;
/** A tick that is this many ms late indicates a stall of this process (B2). */
const LATE_MS = 500;

/**
 * Returns the send hold time of RFC 9687 in ms: the TCP connection ends if the router reads nothing for this long.
 * Messages from the router do not extend it.
 */
export const sendHoldMs = (holdTimeSeconds: number): number => Math.max(480, 2 * holdTimeSeconds) * 1_000;

export interface BgpSessionOptions extends SessionIdentity {
  readonly holdTimeSeconds: number;
  /** See `Speaker`. */
  readonly staleTimeSeconds?: number;
  readonly nextHops: NextHops;
  /** Returns this end's link-local address if the session uses one, else null. It is then the next hop. */
  readonly linkLocal?: () => IpAddress | null;
  readonly communities: readonly Community[];
  readonly localPreference: number;
  /** Returns a number in [0, 1), which spreads the retries of many MUXes. */
  readonly random: () => number;
}

/** The TCP connection. The owner reports its events through `connected`, `received` and `disconnected`. */
export interface SessionConnection {
  connect(): void;
  send(bytes: Uint8Array): void;
  /** Closes the connection after all sent bytes. No event follows. */
  close(): void;
}

export interface WantedRoutes {
  readonly vips: readonly IpAddress[];
  /** True if the routes will be withdrawn soon: routers are asked to prefer others (RFC 8326). */
  readonly isDraining: boolean;
  /** True while a starting MUX lacks its VIPs. Delays End-of-RIB, so that the previous process's routes stay (B1). */
  readonly isPartial?: boolean;
  /** Communities of single VIPs, besides those of the session. */
  readonly communities?: ReadonlyMap<IpAddress, readonly Community[]>;
}

interface Live {
  readonly reader: MessageReader;
  readonly peer: PeerOpen;
  /** Negotiated hold time in ms. Infinity: both ends have agreed on none. */
  readonly holdMs: number;
  readonly holdUntilMs: number;
  readonly keepaliveAtMs: number;
}

type State =
  | { readonly kind: "idle"; readonly retryAtMs: number }
  | { readonly kind: "connecting"; readonly untilMs: number }
  | { readonly kind: "open-sent"; readonly untilMs: number; readonly reader: MessageReader }
  | ({ readonly kind: "open-confirm" } & Live)
  | ({ readonly kind: "established"; readonly sinceMs: number } & Live)
  | { readonly kind: "stopped" };

export class BgpSession {
  readonly #options: BgpSessionOptions;
  readonly #connection: SessionConnection;
  #state: State = { kind: "idle", retryAtMs: 0 };
  #wanted: WantedRoutes = { vips: [], isDraining: false };
  /** Routes that the router has in this session (B1). */
  readonly #sentRoutes = new Set<IpAddress>();
  #sentCommunities: WantedRoutes["communities"];
  #isSentDraining = false;
  /** True if this session has sent End-of-RIB. */
  #hasSentEnd = false;
  #failures = 0;
  /** Families whose routes the router has asked for again. */
  readonly #toRefresh = new Set<AddressFamily>();
  #refreshedAtMs = -Infinity;
  /** Own address of the current connection, if it is link-local. */
  #linkLocal: IpAddress | null = null;
  /** Reason why there is no session, with a remedy. Null while there is one, and before the first attempt has ended. */
  problem: string | null = null;

  constructor(options: BgpSessionOptions, connection: SessionConnection) {
    this.#options = options;
    this.#connection = connection;
  }

  get state(): State["kind"] {
    return this.#state.kind;
  }

  get sentRoutes(): ReadonlySet<IpAddress> {
    return this.#sentRoutes;
  }

  /** Wanted VIPs that this session cannot carry, because the router or this MUX lacks their address family. */
  get leftOut(): readonly IpAddress[] {
    return this.#state.kind === "established" ? this.#wanted.vips.filter((vip) => !this.#sentRoutes.has(vip)) : [];
  }

  /** Remedy for the VIPs in `leftOut`; null: there are none. */
  get gap(): string | null {
    const [vip] = this.leftOut;
    if (vip === undefined) return null;
    const family = familyOf(vip);
    return familyAdvice(family, this.#hasNextHop(family), this.#options);
  }

  /** Time of the next `tick`. */
  get wakeAtMs(): number {
    const state = this.#state;
    switch (state.kind) {
      case "idle":
        return state.retryAtMs;
      case "connecting":
      case "open-sent":
        return state.untilMs;
      case "open-confirm":
      case "established":
        return Math.min(state.holdUntilMs, state.keepaliveAtMs, this.#refreshAtMs);
      case "stopped":
        return Infinity;
      default:
        return assertNever(state);
    }
  }

  tick(nowMs: number): void {
    const state = this.#state;
    switch (state.kind) {
      case "idle":
        if (nowMs < state.retryAtMs) return;
        this.#state = { kind: "connecting", untilMs: nowMs + CONNECT_MS };
        this.#connection.connect();
        return;
      case "connecting":
        if (nowMs >= state.untilMs) this.#fail(`no answer; ${silenceAdvice(this.#options)}`, nowMs);
        return;
      case "open-sent":
        if (nowMs >= state.untilMs) this.#refuse(HOLD_TIMER_EXPIRED, "the router sends no OPEN", nowMs);
        return;
      case "open-confirm":
      case "established":
        if (nowMs - this.wakeAtMs >= LATE_MS && nowMs >= state.holdUntilMs) {
          // The router's messages may be waiting to be read (B2).
          this.#connection.send(message(KEEPALIVE));
          this.#state = { ...state, holdUntilMs: nowMs + state.holdMs / 3, keepaliveAtMs: nowMs + state.holdMs / 3 };
        } else if (nowMs >= state.holdUntilMs) {
          const seconds = (state.kind === "established" ? state.holdMs : Math.min(state.holdMs, OPEN_MS)) / 1_000;
          this.#refuse(HOLD_TIMER_EXPIRED, `the router was silent for the hold time of ${seconds} s`, nowMs); // (B2)
        } else if (nowMs >= state.keepaliveAtMs) {
          this.#connection.send(message(KEEPALIVE));
          this.#state = { ...state, keepaliveAtMs: nowMs + state.holdMs / 3 };
        } else this.#refresh(nowMs);
        return;
      case "stopped":
        return;
      default:
        assertNever(state);
    }
  }

  connected(nowMs: number): void {
    if (this.#state.kind !== "connecting") return;
    const { asn, routerId, holdTimeSeconds, staleTimeSeconds = 0, linkLocal } = this.#options;
    this.#linkLocal = linkLocal?.() ?? null;
    const families = new Set(FAMILIES.filter((family) => this.#hasNextHop(family)));
    const hasExtendedNextHop = this.#linkLocal !== null;
    this.#connection.send(
      encodeOpen({ asn, routerId, holdTimeSeconds, staleTimeSeconds, families, hasExtendedNextHop }),
    );
    this.#state = { kind: "open-sent", untilMs: nowMs + OPEN_MS, reader: new MessageReader() };
  }

  /** `reason` is the system's error message, or null if the router closed the connection in order. */
  disconnected(reason: string | null, nowMs: number): void {
    const { kind } = this.#state;
    if (kind === "idle" || kind === "stopped") return;
    const what = reason ?? "the router closed the connection";
    if (kind !== "established") this.#fail(`${what}; ${closedAdvice(this.#options)}`, nowMs);
    else if (what.includes("ETIMEDOUT")) this.#fail("the router read no messages for the send hold time", nowMs);
    else this.#fail(what, nowMs);
  }

  received(bytes: Uint8Array, nowMs: number): void {
    if (!("reader" in this.#state)) return;
    const { messages, fault: found } = this.#state.reader.push(bytes);
    for (const each of messages) {
      this.#receive(each, nowMs);
      if (!("reader" in this.#state)) return; // that message ended the session
    }
    if (found !== null) this.#refuse(found, `the router sends no valid BGP: ${describeFault(found)}`, nowMs);
  }

  /** Sets the routes that the router should have. */
  announce(wanted: WantedRoutes): void {
    this.#wanted = wanted;
    this.#sendRoutes();
  }

  /** Ends the session because BFD reports the router as down, although the TCP connection may still look alive. */
  bfdDown(nowMs: number): void {
    if (this.#state.kind === "established") this.#refuse(BFD_DOWN, "BFD lost the router", nowMs);
  }

  /**
   * Handles the router becoming reachable again: reconnects at once, without backoff. A session that looks established
   * sends a KEEPALIVE instead: if the router has ended it meanwhile, its reply resets the connection.
   */
  routerIsBack(nowMs: number): void {
    const { kind } = this.#state;
    this.#failures = 0;
    if (kind === "established") this.#connection.send(message(KEEPALIVE));
    if (kind === "connecting") this.#connection.close();
    if (kind === "connecting" || kind === "idle") this.#state = { kind: "idle", retryAtMs: nowMs };
  }

  /** Ends the session for good. The router withdraws all routes at once and shows `text`. */
  stop(text: string): void {
    const { kind } = this.#state;
    if (kind === "stopped") return;
    if ("reader" in this.#state) this.#connection.send(encodeNotification(shutdown(text)));
    if (kind !== "idle") this.#connection.close();
    this.#sentRoutes.clear();
    this.#state = { kind: "stopped" };
  }

  #receive({ type, body }: ReceivedMessage, nowMs: number): void {
    const state = this.#state;
    if (type === NOTIFICATION) {
      const received = parseNotification(body);
      const advice = adviceFor(received, this.#options);
      this.#fail(`the router ended the session: ${describeFault(received)}${advice && `; ${advice}`}`, nowMs);
    } else if (state.kind === "open-sent") {
      if (type === OPEN) this.#receiveOpen(body, state.reader, nowMs);
      else this.#refuseOrder(type, 1, nowMs);
    } else if (state.kind === "open-confirm") {
      if (type !== KEEPALIVE) {
        this.#refuseOrder(type, 2, nowMs);
        return;
      }
      this.problem = null;
      this.#state = { ...state, kind: "established", sinceMs: nowMs, holdUntilMs: nowMs + state.holdMs };
      this.#sendRoutes();
    } else if (state.kind === "established") {
      if (type === OPEN) {
        this.#refuseOrder(type, 3, nowMs);
        return;
      }
      this.#state = { ...state, holdUntilMs: nowMs + state.holdMs }; // (B3)
      if (type !== ROUTE_REFRESH) return;
      for (const family of FAMILIES) if (AFI[family] === ((body[0]! << 8) | body[1]!)) this.#toRefresh.add(family);
      this.#refresh(nowMs);
    }
  }

  #receiveOpen(body: Uint8Array, reader: MessageReader, nowMs: number): void {
    const { asn, routerAsn, routerId, holdTimeSeconds } = this.#options;
    const peer = parseOpen(body);
    if ("code" in peer) this.#refuse(peer, `the router's OPEN is not acceptable: ${describeFault(peer)}`, nowMs);
    else if (peer.asn !== routerAsn) this.#refuse(BAD_PEER_AS, wrongAsAdvice(peer.asn, this.#options), nowMs);
    else if (peer.asn === asn && peer.routerId === routerId)
      this.#refuse(BAD_ROUTER_ID, `the router has this MUX's router id ${routerId}; give it another one`, nowMs);
    else {
      const holdMs = Math.min(holdTimeSeconds, peer.holdTimeSeconds) * 1_000 || Infinity;
      this.#connection.send(message(KEEPALIVE));
      this.#state = {
        kind: "open-confirm",
        reader,
        peer,
        holdMs,
        holdUntilMs: nowMs + Math.min(holdMs, OPEN_MS), // also without a hold time, the KEEPALIVE must come
        keepaliveAtMs: nowMs + holdMs / 3,
      };
    }
  }

  /** Sends the difference between the wanted routes and those that the router has. */
  #sendRoutes(): void {
    if (this.#state.kind !== "established") return;
    const { peer } = this.#state;
    const { asn, nextHops, communities, localPreference } = this.#options;
    const { vips, isDraining, communities: own } = this.#wanted;
    const wanted = new Set(vips.filter((vip) => peer.families.has(familyOf(vip)) && this.#hasNextHop(familyOf(vip))));
    const gone = [...this.#sentRoutes].filter((vip) => !wanted.has(vip));
    const changed = [...wanted].filter(
      (vip) =>
        isDraining !== this.#isSentDraining ||
        !this.#sentRoutes.has(vip) ||
        !isEqual(own?.get(vip), this.#sentCommunities?.get(vip)),
    );
    const attributes = {
      asn,
      nextHops,
      linkLocal: this.#linkLocal,
      hasExtendedNextHop: peer.hasExtendedNextHop === true,
      isInternal: peer.asn === asn,
      hasLongAsns: peer.hasLongAsns,
      localPreference: isDraining ? 0 : localPreference,
    };
    for (const bytes of encodeWithdrawals(gone)) this.#connection.send(bytes);
    for (const routes of groupBy(changed, (vip) => own?.get(vip)?.join()).values()) {
      const all = new Set([...communities, ...(own?.get(routes[0]) ?? []), ...(isDraining ? [GRACEFUL_SHUTDOWN] : [])]);
      for (const bytes of encodeAnnouncements(routes, { ...attributes, communities: [...all] }))
        this.#connection.send(bytes);
    }
    this.#sentCommunities = own;
    for (const vip of gone) this.#sentRoutes.delete(vip);
    for (const vip of changed) this.#sentRoutes.add(vip);
    this.#isSentDraining = isDraining;
    this.#sendEnd(peer);
  }

  #sendEnd({ families }: PeerOpen): void {
    if (this.#hasSentEnd || this.#wanted.isPartial === true || !this.#options.staleTimeSeconds) return;
    this.#hasSentEnd = true;
    for (const family of families) if (this.#hasNextHop(family)) this.#connection.send(encodeEndOfRoutes(family));
  }

  /** Sends all routes of a family again, because the router asks for them after a change of its filters (RFC 2918). */
  #refresh(nowMs: number): void {
    if (nowMs < this.#refreshAtMs) return; // (B5)
    for (const vip of this.#sentRoutes) if (this.#toRefresh.has(familyOf(vip))) this.#sentRoutes.delete(vip);
    this.#toRefresh.clear();
    this.#refreshedAtMs = nowMs;
    this.#sendRoutes();
  }

  get #refreshAtMs(): number {
    return this.#toRefresh.size === 0 ? Infinity : this.#refreshedAtMs + REFRESH_MS;
  }

  #hasNextHop(family: AddressFamily): boolean {
    return this.#options.nextHops[family] !== null || (family === "ipv6" && this.#linkLocal !== null);
  }

  #refuseOrder(type: number, subcode: number, nowMs: number): void {
    this.#refuse(fault(5, subcode), `the router sent a message of type ${type} out of order`, nowMs);
  }

  /** Closes the session, and sends the reason to the router. */
  #refuse(why: Fault, problem: string, nowMs: number): void {
    this.#connection.send(encodeNotification(why));
    this.#fail(problem, nowMs);
  }

  #fail(problem: string, nowMs: number): void {
    const state = this.#state;
    if (state.kind === "established" && nowMs - state.sinceMs >= STABLE_MS) this.#failures = 0;
    const waitMs = backoffMs(BACKOFF.bgpSession, ++this.#failures, this.#options.random);
    this.problem = problem;
    this.#sentRoutes.clear(); // (B1)
    this.#hasSentEnd = false;
    this.#toRefresh.clear();
    this.#connection.close();
    this.#state = { kind: "idle", retryAtMs: nowMs + waitMs };
  }
}
