/**
 * [pure] Forecast of when a VIP's ports run out: a straight line through the number of used ports (owned or
 * quarantined), by least squares. The method is simple so that its result is easy to check. Operators also see the time
 * span of the samples.
 */
import type { IpAddress } from "../../lib/core/brands.js";
import type { SnatProtocol } from "../state/snat/port-ranges.js";
import type { SnatUsage } from "../state/state-machine.js";

/** One VIP and protocol in a sample: address, protocol, owned ranges, quarantined ranges. */
type SampledSpace = readonly [vip: IpAddress, protocol: SnatProtocol, owned: number, quarantined: number];

/** Text of a sample for the store. VIPs without used ports are left out. */
export function stockSample(usage: readonly SnatUsage[]): string {
  const taken = usage.filter(({ owned, quarantined }) => owned + quarantined > 0);
  return JSON.stringify(
    taken.map(({ vip, protocol, owned, quarantined }): SampledSpace => [vip, protocol, owned, quarantined]),
  );
}

export interface StockPoint {
  readonly atMs: number;
  /** Number of owned or quarantined ranges. */
  readonly taken: number;
}

/** Points of every VIP and protocol that occurs in a sample, by "vip/protocol"; 0 where a sample does not have it. */
export function stockPoints(
  samples: readonly { readonly atMs: number; readonly sample: string }[],
): ReadonlyMap<string, readonly StockPoint[]> {
  const parsed = samples.map(({ atMs, sample }) => ({
    atMs,
    taken: new Map(
      (JSON.parse(sample) as readonly SampledSpace[]).map(([vip, protocol, owned, resting]) => [
        `${vip}/${protocol}`,
        owned + resting,
      ]),
    ),
  }));
  const names = new Set(parsed.flatMap(({ taken }) => [...taken.keys()]));
  return new Map(
    [...names].map((name) => [name, parsed.map(({ atMs, taken }) => ({ atMs, taken: taken.get(name) ?? 0 }))]),
  );
}

/** Slope in ranges per ms by least squares; 0 for fewer than two points. */
export function slope(points: readonly StockPoint[]): number {
  const count = points.length;
  if (count < 2) return 0;
  const meanMs = points.reduce((sum, { atMs }) => sum + atMs, 0) / count;
  const mean = points.reduce((sum, { taken }) => sum + taken, 0) / count;
  let covariance = 0;
  let variance = 0;
  for (const { atMs, taken } of points) {
    covariance += (atMs - meanMs) * (taken - mean);
    variance += (atMs - meanMs) ** 2;
  }
  return variance === 0 ? 0 : covariance / variance;
}

export interface Forecast {
  /** Change of the used ranges per hour. */
  readonly rangesPerHour: number;
  /** Time in ms from the last point until no range is free; null: not at this rate. */
  readonly exhaustedInMs: number | null;
  /** Number of VIPs of this size needed after `horizonMs`, with a quarter of the ports free; at least 1. */
  readonly vipsNeeded: number;
}

/** Maximum fraction of used ports without a shortage. The rest is for bursts and for quarantined ranges. */
const TAKEN_SHARE_MAX = 0.75;

export function forecast(points: readonly StockPoint[], stock: number, horizonMs: number): Forecast {
  const perMs = slope(points);
  const taken = points.at(-1)?.taken ?? 0;
  const free = Math.max(0, stock - taken);
  const atHorizon = Math.max(taken, taken + perMs * horizonMs);
  return {
    rangesPerHour: perMs * 3_600_000,
    exhaustedInMs: free === 0 ? 0 : perMs > 0 ? free / perMs : null,
    vipsNeeded: Math.max(1, Math.ceil(atHorizon / (Math.max(1, stock) * TAKEN_SHARE_MAX))),
  };
}
