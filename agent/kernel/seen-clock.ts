/** Clock of the tc programs, `bpf_ktime_get_ns() >> 20`: the monotonic clock in units of 2^20 ns, modulo 2^32. */
const SEEN_SHIFT = 20n;
const MS_PER_SEEN = 2 ** 20 / 1e6;
/** A time that is more than this (73 minutes) after a reading of the clock is from before the clock's last wrap. */
const AHEAD_MAX = 2 ** 22;

/** The monotonic clock, as the programs and as the pipeline read it. The two readings have different origins. */
export interface KernelClock {
  nowNs(): bigint;
  nowMs(): number;
}

export const SYSTEM_CLOCK: KernelClock = { nowNs: () => process.hrtime.bigint(), nowMs: () => performance.now() };

/** Current time in units of 2^20 ns, modulo 2^32. */
export const seenNow = (clock = SYSTEM_CLOCK): number => Number(BigInt.asUintN(32, clock.nowNs() >> SEEN_SHIFT));

/**
 * Idle time in ms. Both arguments are in units of 2^20 ns, modulo 2^32. If a packet arrived after `now` was read, it is
 * 0.
 */
export const idleMs = (now: number, seen: number): number =>
  Math.max(((now - seen + AHEAD_MAX) >>> 0) - AHEAD_MAX, 0) * MS_PER_SEEN;

/** Converts a duration from ms to units of 2^20 ns. */
export const toSeen = (ms: number): number => Math.ceil(ms / MS_PER_SEEN);
