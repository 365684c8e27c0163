/**
 * [pure] Limits the rate of requests for SNAT ports with a token bucket per DIP, and optionally one per tenant. Every
 * request costs the cluster a durable write, even if it is refused on application. The queue is fair between tenants,
 * but a DIP that sends requests in a tight loop delays the other DIPs of its tenant. Agents request ports ahead of
 * need, about once per second, and stay far below the limit.
 *
 * A bucket holds up to `burst` tokens and gains `perSecond`. A request takes one token of its DIP and one of its
 * tenant, or none. Size and rate of a tenant's bucket are proportional to its weight. Buckets are not replicated: a new
 * leader begins with full ones.
 */
import type { DipId } from "../../lib/core/brands.js";

export interface BucketRate {
  /** Sustained rate in requests per second; 0: no limit. */
  readonly perSecond: number;
  /** Maximum number of requests at once after a pause, at least 1. */
  readonly burst: number;
}

export interface RequestRates {
  readonly dip: BucketRate;
  /** Rate of a tenant with weight 1. */
  readonly tenant: BucketRate;
}

/**
 * Default limits: ten times what any data plane needs. A client that sends unary calls one after the other stays below.
 */
export const REQUEST_RATES: RequestRates = {
  dip: { perSecond: 2_000, burst: 4_000 },
  tenant: { perSecond: 0, burst: 1 },
};

export interface Requester {
  readonly dipId: DipId;
  readonly tenant: string;
  /** Weight of the tenant, 1..1000. */
  readonly weight: number;
}

/** Names the empty bucket, and the time until it has a token again. */
export interface RateExceeded {
  readonly by: "dip" | "tenant";
  readonly rate: BucketRate;
  readonly retryAfterMs: number;
}

interface Bucket {
  tokens: number;
  atMs: number;
  rate: BucketRate;
}

export class RequestBuckets {
  readonly #rates: RequestRates;
  readonly #dips = new Map<DipId, Bucket>();
  readonly #tenants = new Map<string, Bucket>();

  constructor(rates: RequestRates) {
    this.#rates = rates;
  }

  /** Takes one token of each bucket and returns null. If one is empty, takes none and returns the reason. */
  take({ dipId, tenant, weight }: Requester, nowMs: number): RateExceeded | null {
    const dip = filled(this.#dips, dipId, this.#rates.dip, nowMs);
    const { perSecond, burst } = this.#rates.tenant;
    const ofTenant = filled(this.#tenants, tenant, { perSecond: perSecond * weight, burst: burst * weight }, nowMs);
    if (dip !== null && dip.tokens < 1) return exceeded("dip", dip);
    if (ofTenant !== null && ofTenant.tokens < 1) return exceeded("tenant", ofTenant);
    if (dip !== null) dip.tokens -= 1;
    if (ofTenant !== null) ofTenant.tokens -= 1;
    return null;
  }

  /** Removes full buckets, which have no effect. */
  sweep(nowMs: number): void {
    for (const buckets of [this.#dips, this.#tenants] as readonly Map<unknown, Bucket>[]) {
      for (const [key, bucket] of buckets) {
        fill(bucket, nowMs);
        if (bucket.tokens >= bucket.rate.burst) buckets.delete(key);
      }
    }
  }

  get size(): number {
    return this.#dips.size + this.#tenants.size;
  }

  clear(): void {
    this.#dips.clear();
    this.#tenants.clear();
  }
}

/** Returns the bucket with its present tokens; null: no limit. */
function filled<Key>(buckets: Map<Key, Bucket>, key: Key, rate: BucketRate, nowMs: number): Bucket | null {
  if (rate.perSecond === 0) return null;
  const bucket = buckets.getOrInsertComputed(key, () => ({ tokens: rate.burst, atMs: nowMs, rate }));
  fill(bucket, nowMs);
  bucket.rate = rate; // a tenant's weight may have changed
  return bucket;
}

function fill(bucket: Bucket, nowMs: number): void {
  const { perSecond, burst } = bucket.rate;
  bucket.tokens = Math.min(burst, bucket.tokens + (Math.max(0, nowMs - bucket.atMs) * perSecond) / 1_000);
  bucket.atMs = nowMs;
}

const exceeded = (by: RateExceeded["by"], { tokens, rate }: Bucket): RateExceeded => ({
  by,
  rate,
  retryAfterMs: Math.max(1, Math.ceil(((1 - tokens) * 1_000) / rate.perSecond)),
});
