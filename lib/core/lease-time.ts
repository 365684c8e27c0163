/** Bounds of the lease without which a fenced pool's active member gets no packets. It starts when its host asks. */

/** Minimum and default lease time in ms. */
export const LEASE_MS = 2_000;
/** Maximum lease time in ms. It must be below the two minutes for which a pool waits after a restore. */
export const LEASE_MAX_MS = 30_000;
