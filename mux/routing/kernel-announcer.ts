/**
 * Announces VIPs as host routes of this machine's kernel, which a routing daemon beside the MUX exports. The routes
 * point to an interface that disappears soon after the MUX stops working (mux/kernel/vip-interface.ts), and its
 * routes with it.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import type { Clock, Log, Timer } from "../../lib/runtime/env.js";
import type { RouteAnnouncer, RouterSessionStatus, SelfTest } from "./route-announcer.js";

/** Delay in ms between attempts to create the interface or its routes. */
const RETRY_MS = 1_000;

/**
 * Time in ms for the daemon to withdraw a route that the kernel no longer has, and for its routers to stop using it.
 */
const EXPORT_MS = 1_000;

/** The interface that the routes point to. */
export interface RouteInterface {
  /** Creates the interface without routes. `lost` is called once if it disappears without `close`. */
  open(lost: (reason: string) => void): void;
  /**
   * Adds and removes routes. Reports null, or the reason why not all of it was done. Call it again only after the
   * report.
   */
  change(
    routes: { readonly added: readonly IpAddress[]; readonly removed: readonly IpAddress[] },
    done: (problem: string | null) => void,
  ): void;
  /** Removes the interface with its routes. */
  close(): void;
}

export interface KernelAnnouncerOptions {
  readonly clock: Clock;
  readonly log: Log;
  readonly routes: RouteInterface;
  readonly selfTest: SelfTest;
  /** Called before routers learn of these VIPs. Packets for them arrive from then on. */
  readonly willAnnounce: (vips: readonly IpAddress[]) => void;
}

export class KernelAnnouncer implements RouteAnnouncer {
  readonly drainMs = EXPORT_MS;
  readonly sessions: readonly RouterSessionStatus[] = [];
  readonly #options: KernelAnnouncerOptions;
  #wanted: readonly IpAddress[] = [];
  /**
   * Routes that the kernel has (true), or may have after a change that failed in part (false). Null: the interface does
   * not exist.
   */
  #present: Map<IpAddress, boolean> | null = null;
  #isChanging = false;
  #retry: Timer | null = null;
  problem: string | null = "the interface for the VIPs' routes is not there yet";

  constructor(options: KernelAnnouncerOptions) {
    this.#options = options;
  }

  get announced(): readonly IpAddress[] {
    return this.#wanted.filter((vip) => this.#present?.get(vip) === true);
  }

  start(): void {
    try {
      this.#options.routes.open((reason) => this.#lost(reason));
      this.#present = new Map();
      this.#report(null);
      this.#follow();
    } catch (error) {
      this.#report(error instanceof Error ? error.message : String(error));
      this.#tryAgain(() => this.start());
    }
  }

  announce(vips: readonly IpAddress[]): void {
    const { selfTest, willAnnounce } = this.#options;
    const wanted = vips.length === 0 || selfTest() ? vips : [];
    if (isEqual(wanted, this.#wanted)) return;
    this.#wanted = [...wanted];
    willAnnounce(wanted);
    this.#follow();
  }

  withdraw(): void {
    this.announce([]);
  }

  /**
   * Removes the routes at once, since the kernel cannot ask routers to prefer others. The MUX keeps forwarding for a
   * while.
   */
  drain(): void {
    this.withdraw();
  }

  stop(): void {
    this.#retry?.cancel();
    if (this.#present !== null) this.#options.routes.close();
    this.#present = null;
  }

  /** Adds and removes routes until the kernel has the wanted ones. Only one `change` runs at a time. */
  #follow(): void {
    const present = this.#present;
    if (present === null || this.#isChanging) return;
    const list = this.#wanted;
    const wanted = new Set(list);
    const added = this.#wanted.filter((vip) => present.get(vip) !== true);
    const removed = [...present.keys()].filter((vip) => !wanted.has(vip));
    if (added.length + removed.length === 0) return;
    this.#isChanging = true;
    this.#options.routes.change({ added, removed }, (problem) => {
      this.#isChanging = false;
      if (this.#present !== present) {
        this.#follow(); // the interface has been replaced meanwhile
        return;
      }
      this.#report(problem);
      for (const vip of [...added, ...removed]) present.set(vip, problem === null);
      if (problem === null) for (const vip of removed) present.delete(vip);
      if (problem === null || list !== this.#wanted) this.#follow();
      else this.#tryAgain(() => this.#follow());
    });
  }

  #lost(reason: string): void {
    this.#present = null;
    this.#report(reason);
    this.#tryAgain(() => this.start());
  }

  #tryAgain(action: () => void): void {
    this.#retry?.cancel();
    this.#retry = this.#options.clock.setTimer(RETRY_MS, action);
  }

  #report(problem: string | null): void {
    if (problem === this.problem) return;
    this.problem = problem;
    if (problem === null) this.#options.log.info("VIPs are routes of the kernel", {});
    else this.#options.log.error("VIPs cannot be routes of the kernel", { problem });
  }
}
