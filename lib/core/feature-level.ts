/**
 * The feature level of a cluster: what its log, its snapshots and the messages between its replicas may contain. It is
 * part of the replicated state, begins at 1, and only an operator raises it (`ananta cluster upgrade`). Replicas of
 * several builds can therefore run in one cluster, as long as each of them supports the cluster's level.
 * A level fixes two format versions, which are the first byte of a log entry and of a snapshot. docs/operations.md
 * names the first commit of each level.
 */
import { AnantaError } from "./errors.js";

/** Highest level that this build reads and writes. It reads and writes all lower ones too. */
export const FEATURE_LEVEL_MAX = 8;

/** Level of a new cluster, and of every build that reports no level. */
export const FEATURE_LEVEL_FIRST = 1;

export const levelMessage = (needed: number, level: number): string =>
  `needs feature level ${needed}, and the cluster is at level ${level}; raise it with: ananta cluster upgrade`;

/**
 * Throws FAILED_PRECONDITION for a command or field that the cluster's level does not include; `facts.path` is `what`.
 */
export function needsLevel(what: string, needed: number, level: number): never {
  const facts = { featureLevel: needed, path: what };
  throw new AnantaError("FAILED_PRECONDITION", `${what}: ${levelMessage(needed, level)}`, facts);
}
