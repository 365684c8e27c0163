/** Announces to routers which VIPs have this MUX as next hop: by BGP in a data centre (Ananta §3.3.1). */
import type { IpAddress } from "../../lib/core/brands.js";

/** BGP policies of single VIPs, from their AddressPools. `routers` empty: all. A change must create a new map. */
export type RoutePolicies = ReadonlyMap<
  IpAddress,
  { readonly routers: readonly string[]; readonly communities: readonly string[] }
>;

export interface RouteAnnouncer {
  start(): void;
  /** Announces exactly these VIPs from now on. May be called again with an equal list. */
  announce(vips: readonly IpAddress[], policies?: RoutePolicies): void;
  /** Withdraws the VIPs that a peer can announce, and keeps the others. Absent: the caller uses `withdraw`. */
  standBy?(vips: readonly IpAddress[]): void;
  /** Withdraws all VIPs at once. Safe to call twice. */
  withdraw(): void;
  /**
   * Prepares a withdrawal: asks the routers to prefer other MUXes, where that is possible, so that no packet is lost.
   * `announce` cancels it, `withdraw` ends it early. Safe to call twice.
   */
  drain(): void;
  /** Time in ms from `drain` until routers no longer use this MUX. The MUX forwards until then. */
  readonly drainMs: number;
  /** Withdraws all VIPs and ends. */
  stop(): void;
  /** VIPs in the last announcement. */
  readonly announced: readonly IpAddress[];
  /** True if no router has got the route to this VIP. Absent: this end cannot tell. */
  isUnsent?(vip: IpAddress): boolean;
  /**
   * Reason why no router has the VIPs, or some of them, with a remedy. Null: a router has them, as far as this end can
   * tell.
   */
  readonly problem: string | null;
  /** BGP sessions of this process. */
  readonly sessions: readonly RouterSessionStatus[];
}

export interface RouterSessionStatus {
  readonly router: IpAddress;
  readonly isUp: boolean;
  /** Null: the session has no BFD. */
  readonly isBfdUp: boolean | null;
  /** Reason why BFD stays down although the BGP session is up, with a remedy; null: no such problem. */
  readonly bfdProblem: string | null;
  /** Routes that this router has from this MUX. */
  readonly routes: number;
  /** Number of times that the session was lost after it had been established. */
  readonly losses: number;
  readonly problem: string | null;
}

/** Called before each announcement. If it returns false, the MUX cannot forward and announces nothing. */
export type SelfTest = () => boolean;
