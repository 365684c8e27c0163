/**
 * Network configuration of this server, kept up to date by the kernel's notifications (rtnetlink(7)). All parts of a
 * process share one object.
 *
 *     subscribe -> dump links, addresses, neighbours -> notifications, each followed by `changed`
 *          ^---------------- after the kernel had to drop notifications ---------------'
 *
 * Notifications about routes, rules and nexthop objects only cause new look-ups. They have a socket of their own, so a
 * routing daemon that writes a full table displaces no other message. The look-ups are also repeated every 10 s,
 * because the kernel removes some routes without a notification.
 */
import { isDeepStrictEqual } from "node:util";
import type { IpAddress } from "../../core/brands.js";
import { nodeClock } from "../../runtime/node/env.js";
import type { Clock, Timer } from "../../runtime/env.js";
import { NEIGHBOUR_TICK_MS, NeighbourResolver } from "./neighbour-resolver.js";
import {
  NLM_F_DUMP,
  type NeighbourRequest,
  neighbourRequest,
  type RouteMessage,
  RTM_GETADDR,
  RTM_GETLINK,
  RTM_GETNEIGH,
  routeMessage,
} from "./netlink-messages.js";
import { askRoute } from "./netlink-routes.js";
import { NETLINK_ROUTE, NetlinkSocket } from "./netlink-socket.js";
import { NetworkView } from "./network-view.js";
import { candidatesOf, type Path, pathOf, type PathQuery } from "./path.js";

const groups = (...numbers: readonly number[]): number => numbers.reduce((bits, group) => bits + 2 ** (group - 1), 0);
/** RTNLGRP_LINK, _NEIGH, _IPV4_IFADDR, _IPV6_IFADDR. */
const VIEW_GROUPS = groups(1, 3, 5, 9);
/** RTNLGRP_IPV4_ROUTE, _IPV4_RULE, _IPV6_ROUTE, _IPV6_RULE, _NEXTHOP. */
const ROUTE_GROUPS = groups(7, 8, 11, 19, 32);
/** Delay in ms between a notification and the route look-ups, so that a delete and an add count as one change. */
const SETTLE_MS = 10;
const REVIEW_MS = 10_000;
/** Time in ms by which the periodic look-ups (`REVIEW_MS`) may be early, to coincide with a neighbour tick. */
const EARLY_MS = 100;
/** Pause in ms between two rounds of look-ups, and its increase for each followed path. */
const PAUSE_MS = 50;
const PAUSE_MS_PER_PATH = 0.25;
/** Look-ups in one turn of the event loop, which also forwards packets. They take 1 to 2 ms. */
const PATHS_PER_TURN = 32;

export interface FollowedPath {
  readonly current: Path;
  stop(): void;
}

interface Follower {
  readonly query: PathQuery;
  readonly changed: (path: Path) => void;
  current: Path;
  /** Functions that release the neighbours of the path. */
  releases: readonly (() => void)[];
}

export class HostNetwork {
  static #ofProcess: HostNetwork | null = null;

  /** Object of this process, opened at its first use. */
  static get shared(): HostNetwork {
    return (this.#ofProcess ??= new HostNetwork(nodeClock));
  }

  readonly #clock: Clock;
  readonly #events = new NetlinkSocket(NETLINK_ROUTE, VIEW_GROUPS);
  readonly #routeEvents = new NetlinkSocket(NETLINK_ROUTE, ROUTE_GROUPS);
  readonly #requests = new NetlinkSocket(NETLINK_ROUTE);
  readonly #listeners = new Set<() => void>();
  readonly #followers = new Set<Follower>();
  readonly #neighbours: NeighbourResolver;
  #view: NetworkView;
  #tickTimer: Timer | null = null;
  #tickDueMs = Infinity;
  #reviewTimer: Timer | null = null;
  #reviewedMs = -Infinity;
  /** True if something has changed since the last round of look-ups began. */
  #isOutdated = false;
  #haveRoutesChanged = false;
  #routeChanges = 0;
  #isClosed = false;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#view = this.#read();
    this.#neighbours = new NeighbourResolver({
      view: () => this.#view,
      nowMs: () => clock.nowMs(),
      request: (request) => void this.#request(request),
    });
    this.#events.listen(() => this.#takeEvents());
    this.#routeEvents.listen(() => {
      this.#routeEvents.takeNotifications();
      this.#haveRoutesChanged = true;
      this.#routeChanges++;
      this.#reviewSoon();
    });
  }

  /** Do not keep the view: it is replaced after lost notifications. */
  get view(): NetworkView {
    return this.#view;
  }

  /** Counter that increases with each batch of route notifications. */
  get routeChanges(): number {
    return this.#routeChanges;
  }

  /** Brings the view up to date at once, without waiting for the event loop. */
  refresh(): void {
    this.#takeEvents();
  }

  /** Calls `changed` after every change, relevant or not. Returns a function that unsubscribes. */
  watch(changed: () => void): () => void {
    this.#listeners.add(changed);
    return () => void this.#listeners.delete(changed);
  }

  /** Returns the usable next hops to a destination. It resolves no neighbour; `follow` does. */
  path(query: PathQuery): Path {
    return pathOf(candidatesOf(query, this.#view), this.#neighbours);
  }

  /** True if a neighbour of a followed path does not answer. */
  isSilent(link: number, address: IpAddress): boolean {
    return this.#neighbours.stateOf(link, address).isSilent;
  }

  /** Keeps the next hops to a destination resolved, and calls `changed` whenever `current` has changed. */
  follow(query: PathQuery, changed: (path: Path) => void = () => {}): FollowedPath {
    const follower: Follower = { query, changed, current: { kind: "none", hops: [], problem: null }, releases: [] };
    follower.current = this.#resolve(follower);
    this.#followers.add(follower);
    this.#tickSoon();
    return {
      get current() {
        return follower.current;
      },
      stop: () => {
        if (this.#followers.delete(follower)) for (const release of follower.releases) release();
      },
    };
  }

  /**
   * Resolves a neighbour and keeps confirming it, even if the kernel itself sends it no packets. Returns a function
   * that ends this and removes the entry. Entries that an operator created are not changed.
   */
  keepResolved(link: number, address: IpAddress): () => void {
    const release = this.#neighbours.keep(link, address, false);
    this.#tickSoon();
    return release;
  }

  /** Deletes the neighbour entries that earlier processes of this product left behind. Returns one line for each. */
  removeNeighbours(): readonly string[] {
    return this.#view.neighbours
      .filter((entry) => entry.isOurs && !entry.isFixed)
      .filter(({ link, address }) => this.#request({ link, address, how: "delete" }))
      .map(({ link, address }) => `neighbour ${address} on ${this.#view.linkAt(link)?.name ?? link}`);
  }

  close(): void {
    this.#isClosed = true;
    this.#tickTimer?.cancel();
    this.#reviewTimer?.cancel();
    this.#listeners.clear();
    this.#followers.clear();
    for (const socket of [this.#events, this.#routeEvents, this.#requests]) socket.close();
    if (HostNetwork.#ofProcess === this) HostNetwork.#ofProcess = null;
  }

  #takeEvents(): void {
    const messages = this.#events.takeNotifications();
    if (messages === null) {
      this.#view = this.#read();
      this.#changed();
      return;
    }
    for (const message of messages) {
      const change = routeMessage(message);
      if (change === null) continue;
      const isNews = this.#isNews(change);
      this.#view.apply(change);
      if (change.kind === "neighbour" && !change.isGone && change.neighbour.isConfirmed)
        this.#neighbours.answered(change.neighbour.link, change.neighbour.address);
      if (isNews) this.#changed();
    }
  }

  /** False for a neighbour notification that changes only the entry's NUD state, not its MAC address. */
  #isNews(change: RouteMessage): boolean {
    if (change.kind !== "neighbour" || change.isGone) return true;
    const { link, address, mac } = change.neighbour;
    return this.#view.neighbour(link, address)?.mac !== mac;
  }

  #changed(): void {
    this.#tickSoon();
    this.#reviewSoon();
    for (const listener of [...this.#listeners]) listener();
  }

  #tickSoon(pauseMs = NEIGHBOUR_TICK_MS): void {
    if (this.#isClosed || (this.#neighbours.isEmpty && this.#followers.size === 0)) return;
    const dueMs = this.#clock.nowMs() + pauseMs;
    if (dueMs >= this.#tickDueMs) return;
    this.#tickDueMs = dueMs;
    this.#tickTimer?.cancel();
    this.#tickTimer = this.#clock.setTimer(pauseMs, () => {
      this.#tickDueMs = Infinity;
      this.#takeEvents(); // after a stall of this process, neighbour replies are still queued
      if (this.#neighbours.tick() || this.#clock.nowMs() - this.#reviewedMs >= REVIEW_MS - EARLY_MS) this.#reviewSoon();
      this.#tickSoon(this.#neighbours.pauseMs);
    });
  }

  #reviewSoon(): void {
    this.#isOutdated = true;
    if (this.#isClosed) return;
    const pauseMs = this.#reviewedMs + PAUSE_MS + this.#followers.size * PAUSE_MS_PER_PATH - this.#clock.nowMs();
    this.#reviewTimer ??= this.#clock.setTimer(Math.max(SETTLE_MS, pauseMs), () => {
      this.#takeEvents();
      this.#isOutdated = false;
      this.#reviewedMs = this.#clock.nowMs();
      this.#review([...this.#followers]);
    });
  }

  #review(waiting: Follower[]): void {
    for (const follower of waiting.splice(0, PATHS_PER_TURN)) {
      if (!this.#followers.has(follower)) continue;
      const path = this.#resolve(follower);
      if (isDeepStrictEqual(path, follower.current)) continue;
      follower.current = path;
      follower.changed(path);
    }
    if (waiting.length > 0 && !this.#isClosed) {
      this.#reviewTimer = this.#clock.nextTurn(() => this.#review(waiting));
      return;
    }
    this.#reviewTimer = null;
    this.#tickSoon(this.#neighbours.pauseMs); // a path may have a new neighbour
    if (this.#isOutdated) this.#reviewSoon();
    if (!this.#haveRoutesChanged) return;
    this.#haveRoutesChanged = false;
    for (const listener of [...this.#listeners]) listener();
  }

  #resolve(follower: Follower): Path {
    const candidates = candidatesOf(follower.query, this.#view);
    const before = follower.releases;
    follower.releases = candidates.hops
      .filter(({ link }) => link.isWithoutArp !== true)
      .map(({ link, address, isRouter }) => this.#neighbours.keep(link.index, address, isRouter));
    for (const release of before) release();
    return pathOf(candidates, this.#neighbours);
  }

  /** False: the kernel refuses the request. */
  #request(request: NeighbourRequest): boolean {
    return !this.#isClosed && this.#requests.tryAsk(neighbourRequest(request)) !== null;
  }

  #read(): NetworkView {
    const view = new NetworkView((query) => (this.#isClosed ? null : askRoute(this.#requests, query)));
    for (const [type, bytes] of [
      [RTM_GETLINK, 16],
      [RTM_GETADDR, 8],
      [RTM_GETNEIGH, 12],
    ] as const)
      for (const answer of this.#requests.ask({ type, flags: NLM_F_DUMP, body: new Uint8Array(bytes) })) {
        const change = routeMessage(answer);
        if (change !== null) view.apply(change);
      }
    return view;
  }
}
