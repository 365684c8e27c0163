/**
 * Maximum epoch of a cluster. The epoch is 1 at first, and every restore from a snapshot file increases it. Settings,
 * folders, files and replicated commands share this bound: a committed value that one replica accepts and another
 * cannot read would stop every replica.
 */
export const CLUSTER_EPOCH_MAX = 0xffff_ffff;

export const isClusterEpoch = (value: number): boolean =>
  Number.isInteger(value) && value >= 1 && value <= CLUSTER_EPOCH_MAX;
