/**
 * [pure] Limits the waiting events of one key (a tenant) in a queue, and computes retry times for refused ones.
 *
 * A caller that gets no answer in time repeats the request at another replica. A long queue therefore creates duplicate
 * work. The waiting events of a key are limited to the number that is handled in `waitTargetMs`. The rate is measured
 * while the key has a backlog, because only then is it the maximum rate.
 *
 * Refused callers get successive retry times, at a rate slightly above the measured one and after the events that wait
 * now. However many there are, they retry as fast as they can be served, and a refusal costs about one message per
 * grant.
 */

export interface SharePolicy {
  /** Time in ms within which the waiting events of one key should be handled. */
  readonly waitTargetMs: number;
  /** Number of events of a key that may always wait: two batches, so that the next one can grow. */
  readonly lengthMin: number;
  /** Maximum retry time in ms, because the load may change meanwhile. */
  readonly retryAfterMaxMs: number;
}

/** Assumed rate in events/s of a key without an earlier backlog: that of a machine with two busy cores. */
const RATE_FIRST = 10_000;
/** Minimum rate in events/s. A rate that was measured without a leader is meaningless. */
const RATE_MIN = 1_000;
const WINDOW_MS = 250;
/**
 * Number of retries scheduled per handled event. Some refused callers never retry, and new ones arrive unscheduled.
 * With a higher value more would be refused again.
 */
const INVITED_PER_SERVED = 1.25;
/** Golden ratio minus 1. Its multiples, modulo 1, are evenly distributed, which spreads the longest retry times. */
const SPREAD = 0.618_033_988_749_895;

interface Account {
  ratePerSecond: number;
  /** Start of the current measurement; null: there is no backlog. */
  backlogSinceMs: number | null;
  servedSince: number;
  /** Time in ms at which the next refused caller should retry. */
  nextRetryMs: number;
  beyondMax: number;
}

export class QueueShares {
  readonly #policy: SharePolicy;
  readonly #accounts = new Map<string, Account>();

  constructor(policy: SharePolicy) {
    this.#policy = policy;
  }

  /** Maximum number of waiting events of this key. */
  lengthMax(key: string): number {
    const rate = this.#accounts.get(key)?.ratePerSecond ?? RATE_FIRST;
    return Math.max(this.#policy.lengthMin, Math.floor((rate * this.#policy.waitTargetMs) / 1_000));
  }

  /** Records that `count` events of this key were taken and `left` still wait. */
  served(key: string, count: number, { left, nowMs }: { readonly left: number; readonly nowMs: number }): void {
    const account = this.#accounts.get(key);
    if (account === undefined) {
      if (left > 0) this.#open(key, nowMs).backlogSinceMs = nowMs;
      return;
    }
    const { backlogSinceMs } = account;
    if (backlogSinceMs === null) {
      if (left > 0) [account.backlogSinceMs, account.servedSince] = [nowMs, 0];
      else if (account.nextRetryMs <= nowMs) this.#accounts.delete(key);
      return;
    }
    account.servedSince += count;
    const elapsedMs = nowMs - backlogSinceMs;
    if (elapsedMs >= WINDOW_MS) {
      const measured = (account.servedSince * 1_000) / elapsedMs;
      account.ratePerSecond = Math.max(RATE_MIN, (account.ratePerSecond + measured) / 2);
      [account.backlogSinceMs, account.servedSince] = [nowMs, 0];
    }
    if (left === 0) account.backlogSinceMs = null;
  }

  /**
   * Retry time in ms, at least `leastMs`, for a caller that found `length` events of its key waiting. Each call returns
   * the next time slot.
   */
  returnAfterMs(
    key: string,
    { length, leastMs, nowMs }: { readonly length: number; readonly leastMs: number; readonly nowMs: number },
  ): number {
    const account = this.#accounts.get(key) ?? this.#open(key, nowMs);
    const { ratePerSecond } = account;
    const servedInMs = (length * 1_000) / ratePerSecond;
    const retryMs = Math.max(nowMs + leastMs, nowMs + servedInMs / 2, account.nextRetryMs);
    const { retryAfterMaxMs } = this.#policy;
    if (retryMs - nowMs > retryAfterMaxMs) {
      const share = (account.beyondMax++ * SPREAD) % 1;
      return Math.ceil(retryAfterMaxMs * (0.5 + share / 2));
    }
    account.nextRetryMs = retryMs + 1_000 / (ratePerSecond * INVITED_PER_SERVED);
    return Math.ceil(retryMs - nowMs);
  }

  /** Removes the account of a key that has nothing waiting. */
  forget(key: string): void {
    this.#accounts.delete(key);
  }

  /** Creates the key's account. Also removes those of keys without a backlog, which may never be served again. */
  #open(key: string, nowMs: number): Account {
    for (const [other, { backlogSinceMs, nextRetryMs }] of this.#accounts)
      if (backlogSinceMs === null && nextRetryMs <= nowMs) this.#accounts.delete(other);
    const account = fresh();
    this.#accounts.set(key, account);
    return account;
  }

  /** Number of keys that have, or recently had, a backlog. */
  get size(): number {
    return this.#accounts.size;
  }
}

const fresh = (): Account => ({
  ratePerSecond: RATE_FIRST,
  backlogSinceMs: null,
  servedSince: 0,
  nextRetryMs: 0,
  beyondMax: 0,
});
