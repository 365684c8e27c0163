/**
 * Watches the counters of a MUX's interface. Logs where packets are lost, with a remedy, when a problem begins and
 * when it is over.
 */
import { driverStatistics } from "../kernel/interface-statistics.js";
import type { Log, LogFields } from "../../lib/runtime/env.js";

/** A problem counts as over after this time in ms without a further loss. */
const OVER_MS = 60_000;

export interface PortCounts {
  readonly nowMs: number;
  /** Present name of the interface. */
  readonly interface: string;
  /** Packets that were not sent because they had no next hop. */
  readonly unrouted: number;
  /** True if the XDP program sends packets through the driver. */
  readonly sendsByXdp: boolean;
}

export class LossWatch {
  /** Frames of XDP_TX that the driver could not send since the start, as far as it counts them. */
  transmitErrors = 0;
  readonly #log: Log;
  /** Problems that have been logged and are not over, with the time in ms of their last loss. */
  readonly #open = new Map<string, number>();
  readonly #before = new Map<string, number>();

  constructor(log: Log) {
    this.#log = log;
  }

  look({ nowMs, interface: name, unrouted, sendsByXdp }: PortCounts): void {
    this.#event(nowMs, this.#growth("unrouted", unrouted), "packets have no next hop", {
      remedy: "check the routes to the hosts, and that routers and hosts answer ARP or neighbour discovery",
    });
    const errors = sendsByXdp ? this.#growth("xdp", transmitErrors(name)) : 0;
    this.transmitErrors += errors;
    this.#event(nowMs, errors, "the interface loses what the XDP program sends", {
      remedy: "a veth needs a receiver with GRO: ethtool -K PEER gro on; or set io.hook to tc",
    });
  }

  /** Returns the increase of a counter since the last call; 0 if it has restarted, as with a new interface. */
  #growth(what: string, count: number): number {
    const before = this.#before.get(what) ?? count;
    this.#before.set(what, count);
    return Math.max(0, count - before);
  }

  #event(nowMs: number, signs: number, problem: string, fields: LogFields): void {
    const lastMs = this.#open.get(problem);
    if (signs > 0) {
      this.#open.set(problem, nowMs);
      if (lastMs === undefined) this.#log.warn(problem, fields);
    } else if (lastMs !== undefined && nowMs - lastMs >= OVER_MS) {
      this.#open.delete(problem);
      this.#log.info("over", { problem });
    }
  }
}

const transmitErrors = (name: string): number =>
  [...driverStatistics(name)].reduce((sum, [counter, value]) => (/xdp_tx_err/.test(counter) ? sum + value : sum), 0);
