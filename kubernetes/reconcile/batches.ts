/**
 * Sends many independent changes in few requests. The Managers apply a request completely or not at all, so after a
 * refusal the changes that it names are removed, and the rest is sent again. One invalid Service thus blocks no other.
 */
import { AnantaError, type ErrorCode } from "../../lib/client/index.js";
import {
  type ProblemCause,
  type ServerProblem,
  serverProblems,
  WORDS_OF_CAUSE,
} from "../../lib/objects/server-problems.js";
import { NO_POOL_ADVICE } from "../translate/placement.js";

export interface Batching<Change, Part> {
  /** Returns the objects or names that a change still has to send. Changes may have parts in common. */
  partsOf(change: Change): readonly Part[];
  /** Fraction of a request's size limit that a part uses, 0 to 1. */
  shareOf(part: Part): number;
  send(parts: readonly Part[]): Promise<void>;
}

/** Codes that say that something is wrong with the request. All others are about the Managers or the caller. */
const REFUSALS: readonly ErrorCode[] = ["INVALID_ARGUMENT", "FAILED_PRECONDITION", "ALREADY_EXISTS"];

/** True if the request's content is refused. That includes a missing permission for an object that the error names. */
export const isRefusal = (error: AnantaError): boolean =>
  REFUSALS.includes(error.code) || (error.code === "PERMISSION_DENIED" && serverProblems(error).length > 0);

/** Returns the reasons of the changes that were refused. Throws any other error. */
export async function sendInBatches<Change, Part>(
  changes: readonly Change[],
  batching: Batching<Change, Part>,
): Promise<ReadonlyMap<Change, string>> {
  const refused = new Map<Change, string>();
  const waiting = [changes];
  for (let next = waiting.pop(); next !== undefined; next = waiting.pop()) {
    const { batch, parts } = fill(next, batching);
    if (batch.length < next.length) waiting.push(next.slice(batch.length));
    try {
      if (parts.length > 0) await batching.send(parts);
    } catch (caught) {
      if (!(caught instanceof AnantaError) || !isRefusal(caught)) throw caught;
      const reasons = reasonsIn(caught, parts);
      const rest = batch.filter((change) => {
        const [reason] = batching.partsOf(change).flatMap((part) => reasons.get(part) ?? []);
        if (reason !== undefined) refused.set(change, reason);
        return reason === undefined;
      });
      const half = Math.ceil(rest.length / 2);
      if (rest.length < batch.length) waiting.push(rest);
      else if (rest.length > 1) waiting.push(rest.slice(half), rest.slice(0, half));
      else for (const change of rest) refused.set(change, caught.message);
    }
  }
  return refused;
}

/** Returns as many of the first changes as fit into one request, but at least one. */
function fill<Change, Part>(changes: readonly Change[], batching: Batching<Change, Part>) {
  const batch: Change[] = [];
  const parts = new Set<Part>();
  let share = 0;
  for (const change of changes) {
    const added = batching.partsOf(change).filter((part) => !parts.has(part));
    for (const part of added) share += batching.shareOf(part);
    if (share > 1 && batch.length > 0) break;
    batch.push(change);
    for (const part of added) parts.add(part);
  }
  return { batch, parts: [...parts] };
}

/** Returns the first problem of each part that the refusal names. */
function reasonsIn<Part>(error: AnantaError, parts: readonly Part[]): ReadonlyMap<Part | undefined, string> {
  const lastFirst = serverProblems(error).toReversed();
  return new Map(lastFirst.map((problem) => [parts[problem.object], inTermsOfCluster(problem)]));
}

/** Replaces the Managers' advice, which refers to fields of a Vip. The user has written only a Service. */
const ADVICE: Partial<Record<ProblemCause, string>> = {
  "no-address-pool": NO_POOL_ADVICE,
  "address-contradicted": "request one of its addresses, or none",
};

const inTermsOfCluster = ({ message, cause }: ServerProblem): string =>
  cause === null ? message : message.replace(WORDS_OF_CAUSE[cause], (words) => ADVICE[cause] ?? words);
