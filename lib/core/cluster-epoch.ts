/**
 * Maximum epoch of a cluster. The epoch is 1 at first, and every restore from a snapshot file increases it. Settings,
 * folders, files and replicated commands share this bound: a committed value that one replica accepts and another
 * cannot read would stop every replica.
 */
export const CLUSTER_EPOCH_MAX = 0xffff_ffff;

export const isClusterEpoch = (value: number): boolean =>
  Number.isInteger(value) && value >= 1 && value <= CLUSTER_EPOCH_MAX;

/** Number of log indexes reserved for each epoch: 1,000 entries a second for 31 years. */
const NUMBERS_PER_EPOCH = 1e12;
/** Epochs above this (an operator may choose a date) get fewer indexes, so that all indexes stay safe integers. */
const ROOMY_EPOCHS = 4_000;
export const NUMBERS_PER_LATE_EPOCH = 1e6;

/** Number above which the log indexes and generations of a restored epoch begin (decision 227). */
export const firstNumberOf = (clusterEpoch: number): number =>
  (Math.min(clusterEpoch, ROOMY_EPOCHS) - 1) * NUMBERS_PER_EPOCH +
  Math.max(0, clusterEpoch - ROOMY_EPOCHS) * NUMBERS_PER_LATE_EPOCH;
