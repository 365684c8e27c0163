/** A BGP session with its TCP connection and timer. A problem is logged once, not with every attempt. */
import type { IpAddress } from "../../lib/core/brands.js";
import type { BfdEvent } from "./bfd/messages.js";
import type { Path } from "../../lib/linux/network/path.js";
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";
import { bfdAdvice } from "./bgp/advice.js";
import { BgpSession, type BgpSessionOptions, type WantedRoutes } from "./bgp/session.js";
import type { RouterSessionStatus } from "./route-announcer.js";

/** A TCP connection, of `node:net` or of a test. */
export interface RouterConnection {
  on(event: "data", listener: (bytes: Uint8Array) => void): unknown;
  /** `error` comes before `close`, if at all. */
  on(event: "error", listener: (error: Error) => void): unknown;
  on(event: "close", listener: () => void): unknown;
  write(bytes: Uint8Array): unknown;
  /** Closes the connection after all written bytes are sent. */
  end(): unknown;
  destroy(): unknown;
}

export interface RouterSessionOptions extends BgpSessionOptions {
  readonly clock: Clock;
  readonly log: Log;
  /** Opens a connection. Throws if the system refuses at once. */
  readonly connect: (connected: () => void) => RouterConnection;
  readonly hasBfd: boolean;
}

/** Time in ms for the router to receive the last message before the connection is destroyed. */
const CLOSE_MS = 1_000;
/** Time in ms for BFD to come up once BGP is established. Routers start BFD only then, at one packet per second. */
const BFD_START_MS = 10_000;

export class RouterSession {
  readonly #options: RouterSessionOptions;
  readonly #session: BgpSession;
  #connection: RouterConnection | null = null;
  #timer: Timer | null = null;
  #isUp = false;
  #loggedProblem: string | null = null;
  #loggedGap: string | null = null;
  #bfd: Omit<BfdEvent, "router"> = { obstacle: "silent", socketProblem: null };
  /** Time in ms since which BGP has been up and BFD down; Infinity: BFD is up or unused, or BGP is down. */
  #withoutBfdSinceMs = Infinity;
  #loggedBfdProblem: string | null = null;
  #isReachable = true;
  #isRouted = false;
  #losses = 0;

  constructor(options: RouterSessionOptions) {
    this.#options = options;
    this.#session = new BgpSession(options, {
      connect: () => this.#connect(),
      send: (bytes) => void this.#connection?.write(bytes),
      close: () => this.#close(),
    });
  }

  get router(): IpAddress {
    return this.#options.router;
  }

  get sentRoutes(): ReadonlySet<IpAddress> {
    return this.#session.sentRoutes;
  }

  /** Remedy for VIPs that this session cannot carry; null: it carries all, or is down. */
  get gap(): string | null {
    return this.#session.gap;
  }

  status(): RouterSessionStatus {
    return {
      router: this.router,
      isUp: this.#isUp,
      isBfdUp: this.#options.hasBfd ? this.#bfd.obstacle === null : null,
      bfdProblem: this.#bfdProblem(),
      routes: this.#session.sentRoutes.size,
      losses: this.#losses,
      problem: this.#session.problem,
    };
  }

  start(): void {
    this.#step((nowMs) => this.#session.tick(nowMs));
  }

  announce(wanted: WantedRoutes): void {
    this.#step(() => this.#session.announce(wanted));
  }

  /** If the router has switched BFD off, or this machine cannot run it, BGP goes on without (RFC 5882 §3.2). */
  bfdChanged(bfd: Omit<BfdEvent, "router">): void {
    const wasUp = this.#bfd.obstacle === null;
    const isLost = bfd.obstacle !== null && bfd.obstacle !== "switched-off" && bfd.socketProblem === null;
    this.#bfd = bfd;
    this.#step((nowMs) => {
      if (wasUp && isLost) this.#session.bfdDown(nowMs);
    });
  }

  /** Handles a change of the kernel's route to the router. */
  pathChanged({ kind, problem }: Pick<Path, "kind" | "problem">): void {
    const isBack = problem === null && !this.#isReachable;
    this.#isReachable = problem === null;
    this.#isRouted = kind === "routed";
    if (isBack) this.#step((nowMs) => this.#session.routerIsBack(nowMs));
  }

  stop(text: string): void {
    this.#session.stop(text);
    this.#timer?.cancel();
  }

  /** Passes an event to the session, and sets the timer for the session's next deadline. All events go through here. */
  #step(event: (nowMs: number) => void): void {
    const { clock } = this.#options;
    event(clock.nowMs());
    this.#report();
    this.#timer?.cancel();
    const { wakeAtMs } = this.#session;
    if (wakeAtMs === Infinity) return;
    this.#timer = clock.setTimer(Math.max(0, wakeAtMs - clock.nowMs()), () =>
      this.#step((nowMs) => this.#session.tick(nowMs)),
    );
  }

  #bfdProblem(): string | null {
    const isOverdue = this.#options.clock.nowMs() - this.#withoutBfdSinceMs >= BFD_START_MS;
    return isOverdue ? bfdAdvice(this.#bfd, this.#isRouted) : null;
  }

  #report(): void {
    const { clock, log, router, hasBfd } = this.#options;
    const { state, problem, gap } = this.#session;
    const isUp = state === "established";
    if (isUp && !this.#isUp) log.info("BGP session is up", { router });
    if (gap !== null && gap !== this.#loggedGap)
      log.warn("the BGP session leaves VIPs out", { router, vips: this.#session.leftOut.length, remedy: gap });
    if (!isUp && this.#isUp) this.#losses++;
    if (problem !== null && problem !== this.#loggedProblem) log.warn("no BGP session", { router, problem });
    const lacksBfd = hasBfd && isUp && this.#bfd.obstacle !== null;
    this.#withoutBfdSinceMs = lacksBfd ? Math.min(this.#withoutBfdSinceMs, clock.nowMs()) : Infinity;
    const bfdProblem = this.#bfdProblem();
    if (bfdProblem !== null && bfdProblem !== this.#loggedBfdProblem)
      log.warn("BFD does not work; BGP goes on without", { router, problem: bfdProblem });
    this.#loggedBfdProblem = bfdProblem;
    this.#isUp = isUp;
    this.#loggedProblem = problem;
    this.#loggedGap = gap;
  }

  #connect(): void {
    let connection: RouterConnection;
    const isCurrent = (): boolean => this.#connection === connection;
    try {
      connection = this.#options.connect(() => {
        if (isCurrent()) this.#step((nowMs) => this.#session.connected(nowMs));
      });
    } catch (error) {
      const reason = error instanceof Error ? error.message : String(error);
      this.#session.disconnected(reason, this.#options.clock.nowMs());
      return;
    }
    this.#connection = connection;
    let reason: string | null = null;
    connection.on("error", ({ message }) => (reason = message));
    connection.on("close", () => {
      if (isCurrent()) this.#step((nowMs) => this.#session.disconnected(reason, nowMs));
    });
    connection.on("data", (bytes) => {
      if (isCurrent()) this.#step((nowMs) => this.#session.received(bytes, nowMs));
    });
  }

  #close(): void {
    const connection = this.#connection;
    this.#connection = null;
    if (connection === null) return;
    const cut = this.#options.clock.setTimer(CLOSE_MS, () => connection.destroy());
    connection.on("close", () => cut.cancel());
    connection.end();
  }
}
