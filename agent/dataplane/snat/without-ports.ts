/**
 * Finds DIPs that cannot open connections to the outside, because their first packets get no SNAT port or because they
 * own none.
 */
import type { DipId } from "../../../lib/core/brands.js";
import type { SnatDemand } from "./port-demand.js";

/** Time in ms without a failed connection after which a DIP is no longer reported. */
const FORGET_MS = 20_000;
/**
 * Time in ms without any port after which a DIP is reported. A new DIP, or one with a new VIP, gets ports much earlier.
 */
const EMPTY_MS = 5_000;

export interface DipWithoutPorts {
  readonly dipId: DipId;
  /** Number of connections that got no port since `sinceMs`. 0: the DIP owns no port and has not tried to connect. */
  readonly connections: number;
  /** Time in ms of the first failed connection, or since which the DIP has owned no port. */
  readonly sinceMs: number;
}

export class WithoutPorts {
  readonly #failures = new Map<DipId, { readonly sinceMs: number; lastMs: number; connections: number }>();
  readonly #emptySinceMs = new Map<DipId, number>();

  /** Counts a connection of the DIP that ended because no port was free. */
  failed(dipId: DipId, nowMs: number): void {
    const known = this.#failures.getOrInsert(dipId, { sinceMs: nowMs, lastMs: nowMs, connections: 0 });
    known.lastMs = nowMs;
    known.connections++;
  }

  /** True if a connection of the DIP has recently failed. */
  isFailing(dipId: DipId, nowMs: number): boolean {
    return nowMs - (this.#failures.get(dipId)?.lastMs ?? -Infinity) <= FORGET_MS;
  }

  /** Returns the DIPs without ports. `demands`: current demand of every DIP with an outbound VIP. */
  list(demands: readonly SnatDemand[], nowMs: number): readonly DipWithoutPorts[] {
    const present = new Set(demands.map(({ dipId }) => dipId));
    const empty = new Set(demands.filter(({ portsOwned }) => portsOwned === 0).map(({ dipId }) => dipId));
    for (const [dipId, { lastMs }] of this.#failures)
      if (nowMs - lastMs > FORGET_MS || !present.has(dipId)) this.#failures.delete(dipId);
    for (const dipId of this.#emptySinceMs.keys()) if (!empty.has(dipId)) this.#emptySinceMs.delete(dipId);
    for (const dipId of empty) if (!this.#emptySinceMs.has(dipId)) this.#emptySinceMs.set(dipId, nowMs);
    return [...present].flatMap((dipId) => {
      const failures = this.#failures.get(dipId);
      if (failures !== undefined) return [{ dipId, connections: failures.connections, sinceMs: failures.sinceMs }];
      const sinceMs = this.#emptySinceMs.get(dipId) ?? Infinity;
      return nowMs - sinceMs >= EMPTY_MS ? [{ dipId, connections: 0, sinceMs }] : [];
    });
  }
}
