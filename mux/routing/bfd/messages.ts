/** Messages between the main thread and the BFD thread. */
import type { IpAddress } from "../../../lib/core/brands.js";
import type { BfdObstacle } from "./session.js";

export interface BfdNeighbour {
  readonly router: IpAddress;
  /** This machine's address towards the router. */
  readonly own: IpAddress;
  /** Index of the interface if the addresses are link-local, else 0. */
  readonly scope: number;
  /** Name of that interface. */
  readonly interface: string;
}

export interface BfdThreadData {
  readonly intervalMs: number;
  readonly multiplier: number;
  /** Counter that the main thread's event loop increments. */
  readonly heartbeat: Int32Array;
}

/** Command that makes the thread shut down all sessions cleanly. */
export const STOP = "stop";

/** A list replaces the thread's neighbours. */
export type BfdCommand = readonly BfdNeighbour[] | typeof STOP;

/** State of a session after a change. */
export interface BfdEvent {
  readonly router: IpAddress;
  /** Null: the session is up. */
  readonly obstacle: BfdObstacle | null;
  /** Reason why this machine cannot run BFD with the router; null: it can. */
  readonly socketProblem: string | null;
}
