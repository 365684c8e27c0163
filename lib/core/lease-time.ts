/** Bounds of the lease that lets a fenced pool's active member get data. It counts from the host's request. */

/** Minimum and default lease time in ms. */
export const LEASE_MS = 2_000;
/** Maximum lease time in ms. It must be below the two minutes for which a pool waits after a restore. */
export const LEASE_MAX_MS = 30_000;
