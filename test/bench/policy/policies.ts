/**
 * Three policies for a host to get SNAT ports, with the interface of the agent's own (`agent/control/port-reserve`):
 *
 *   static        a fixed number of ports per DIP at the start, never more: the default of cloud load balancers
 *   on demand     some ports at the start; more when a connection has found none, and twice as many if that repeats
 *                 soon (Ananta §3.5.1)
 *   early refill  ours: requests more ports before the reserve is used up
 */
import {
  PortReserve,
  RESERVE_POLICY,
  type IdleRange,
  type ReserveDemand,
  type ReserveAction,
} from "../../../agent/control/port-reserve.js";
import { AGENT_TIMINGS } from "../../../agent/config.js";
import type { DipId } from "../../../lib/core/brands.js";
import type { Random } from "../../../lib/core/random.js";
import { RANGE_PORTS } from "../../../lib/dataplane/layouts.js";
import type { PortProtocol } from "../../../lib/dataplane/mux-items.js";

export type PortPolicy = Pick<PortReserve, "step" | "succeeded" | "refused" | "abandoned">;

export type PolicyName = "static" | "on-demand" | "early-refill";

export const POLICIES: readonly PolicyName[] = ["static", "on-demand", "early-refill"];

/** Ports per DIP that cloud load balancers allocate for up to 50 DIPs. */
const STATIC_PORTS = 1_024;
/** Ports of a DIP at the start under "on demand", and size of its first request. */
const ON_DEMAND_START_PORTS = 160;
const ON_DEMAND_PORTS = RANGE_PORTS;
const ON_DEMAND_PORTS_MAX = 1_024;
/** Time in ms within which another request counts as repeated. */
const AGAIN_MS = 10_000;

export function createPolicy(name: PolicyName, random: Random): PortPolicy {
  if (name === "static") return new AskingPolicy(() => 0, STATIC_PORTS);
  if (name === "on-demand") return new AskingPolicy(onDemand(), ON_DEMAND_START_PORTS);
  return new PortReserve(
    { ...RESERVE_POLICY, aheadMs: AGENT_TIMINGS.reserveAheadMs, portsPerRange: RANGE_PORTS },
    random,
  );
}

/** Returns the number of ports to request now; 0: none. */
type Asks = (demand: ReserveDemand, nowMs: number) => number;

function onDemand(): Asks {
  const asked = new Map<DipId, { readonly atMs: number; readonly ports: number }>();
  return ({ dipId, waiting }, nowMs) => {
    if (waiting === 0) return 0;
    const before = asked.get(dipId);
    const isSoon = before !== undefined && nowMs - before.atMs < AGAIN_MS;
    const ports = isSoon ? Math.min(ON_DEMAND_PORTS_MAX, before.ports * 2) : ON_DEMAND_PORTS;
    asked.set(dipId, { atMs: nowMs, ports });
    return ports;
  };
}

class AskingPolicy implements PortPolicy {
  readonly #asks: Asks;
  readonly #startPorts: number;
  readonly #started = new Set<DipId>();
  readonly #open = new Set<DipId>();

  constructor(asks: Asks, startPorts: number) {
    this.#asks = asks;
    this.#startPorts = startPorts;
  }

  step<Range extends IdleRange>(
    demands: readonly ReserveDemand[],
    _idle: readonly Range[],
    nowMs: number,
  ): readonly ReserveAction<Range>[] {
    return demands.flatMap((demand): ReserveAction<Range>[] => {
      const { dipId, protocol } = demand;
      if (protocol !== 6 || this.#open.has(dipId)) return [];
      const ports = this.#started.has(dipId) ? this.#asks(demand, nowMs) : this.#startPorts;
      if (ports === 0) return [];
      this.#started.add(dipId);
      this.#open.add(dipId);
      return [{ kind: "allocate", dipId, protocol, ports }];
    });
  }

  succeeded(dipId: DipId): void {
    this.#open.delete(dipId);
  }

  refused(dipId: DipId, _protocol: PortProtocol): void {
    this.#open.delete(dipId);
  }

  abandoned(dipId: DipId): void {
    this.#open.delete(dipId);
  }
}
