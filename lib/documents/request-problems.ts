/** Problems that a replica finds in the objects of a request before it proposes them, each with its field path. */
import { AnantaError, type ErrorCode } from "../core/errors.js";
import { levelMessage } from "../core/feature-level.js";
import type { ApplyObject } from "../objects/kinds.js";
import { laterPart } from "../objects/levels.js";
import type { RequestProblem } from "../objects/problems.js";

/** Maximum number of problems in an answer. They are sent in trailers, whose size is limited. */
const PROBLEMS_LISTED_MAX = 20;

/** Combines all problems into one error. `facts.problems` has the first `PROBLEMS_LISTED_MAX` as JSON. */
export function problemsError(code: ErrorCode, problems: readonly RequestProblem[]): AnantaError {
  const listed = problems.slice(0, PROBLEMS_LISTED_MAX);
  const sentences = listed.map(({ object, path, message }) => `objects[${object}] ${path}: ${message}`);
  return new AnantaError(code, sentences.join("; "), {
    problems: JSON.stringify(listed),
    problemCount: problems.length,
  });
}

/** Fields that the cluster's feature level does not include; the first one of each object. */
export function levelProblems(objects: readonly ApplyObject[], featureLevel: number): readonly RequestProblem[] {
  return objects.flatMap(({ object }, at) => {
    const later = laterPart(object, featureLevel);
    if (later === null) return [];
    const message = (later.subject === undefined ? "" : `${later.subject} `) + levelMessage(later.level, featureLevel);
    // Older releases that have the field refuse the newer value as INVALID_ARGUMENT, and clients rely on that code.
    const code: ErrorCode = later.subject === undefined ? "FAILED_PRECONDITION" : "INVALID_ARGUMENT";
    return [{ object: at, path: later.path, message, code }];
  });
}

/** One error for the problems of `levelProblems`. */
export function levelError(problems: readonly RequestProblem[]): AnantaError {
  const isInvalid = problems.some(({ code }) => code === "INVALID_ARGUMENT");
  return problemsError(isInvalid ? "INVALID_ARGUMENT" : "FAILED_PRECONDITION", problems);
}
