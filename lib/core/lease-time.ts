/** Bounds of the time for which a lease lets the active member of a fenced pool get data, from its host's request. */

/** The shortest time in ms, which is the default. */
export const LEASE_MS = 2_000;
/** The longest one. It must end within the two minutes for which a restored pool waits. */
export const LEASE_MAX_MS = 30_000;
