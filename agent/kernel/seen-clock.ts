/** Clock of the tc programs, `bpf_ktime_get_ns() >> 20`: the monotonic clock in units of 2^20 ns, modulo 2^32. */
const SEEN_SHIFT = 20n;
const MS_PER_SEEN = 2 ** 20 / 1e6;

/** Current time in units of 2^20 ns, modulo 2^32. */
export const seenNow = (): number => Number(BigInt.asUintN(32, process.hrtime.bigint() >> SEEN_SHIFT));

/**
 * Idle time in ms. Both arguments are in units of 2^20 ns, modulo 2^32. If a packet arrived after `now` was read, it is
 * 0.
 */
export const idleMs = (now: number, seen: number): number => Math.max((now - seen) | 0, 0) * MS_PER_SEEN;
