/**
 * Reads and checks the files given with -f, and reports problems with file, line and column. Used by `apply` and
 * `plan`.
 */
import type { Command } from "commander";
import { AnantaError } from "../../lib/core/errors.js";
import { FEATURE_LEVEL_FIRST } from "../../lib/core/feature-level.js";
import { levelError, levelProblems } from "../../lib/documents/request-problems.js";
import type { ApplyObject } from "../../lib/objects/kinds.js";
import type { Context } from "../context.js";
import { surveyedView } from "../reading.js";
import { UsageError } from "../terminal/exit-codes.js";
import {
  checkManifests,
  countProblems,
  fileText,
  problemLine,
  readManifests,
  type ProblemLine,
  type Source,
} from "./manifests.js";
import { OBJECTS_MAX } from "./apply-steps.js";
import { type ServerProblem, serverProblems } from "../../lib/objects/server-problems.js";

/** Maximum number of objects that are applied in steps: more than a site holds. */
const IN_STEPS_MAX = 150_000;

export interface CheckedFiles {
  readonly objects: readonly ApplyObject[];
  /**
   * Prints the Managers' validation errors with their file positions, and ends the run. Rethrows other errors. `sent`
   * is for a partial request: the indexes of its objects, and a message that says what has been applied.
   */
  refuse(caught: unknown, sent?: { readonly indexes: readonly number[]; readonly outcome: string }): never;
}

/**
 * Reads and checks the files. If something is wrong, reports all problems and ends the run. `outcome` is a text such as
 * "nothing was applied".
 */
export async function readCheckedFiles(
  context: Context,
  options: { readonly filename: readonly string[]; readonly tenant?: string; readonly inSteps?: boolean },
  outcome: string,
): Promise<CheckedFiles> {
  if (options.filename.length === 0) throw new UsageError("-f FILE is missing");
  const objectsMax = options.inSteps === true ? IN_STEPS_MAX : OBJECTS_MAX;
  const manifests = await readManifests(options.filename, context.shell.files, objectsMax);
  if (manifests.objects.length > IN_STEPS_MAX)
    throw new UsageError(`more than ${IN_STEPS_MAX} objects, which no site holds`);
  if (manifests.objects.length > objectsMax)
    throw new UsageError(
      `more than ${OBJECTS_MAX} objects for one request; ananta apply --in-steps takes them in several`,
    );
  const { objects, problems } = checkManifests(manifests.objects, options.tenant ?? null);
  const end = (lines: readonly ProblemLine[], result = outcome): never => {
    throw context.refusal(lines, `${countProblems(lines, options.filename, manifests.fileCount)}; ${result}`);
  };
  const found = [...manifests.problems, ...problems];
  if (found.length > 0) end(found);
  if (objects.length === 0) throw new UsageError(`no objects in ${options.filename.map(fileText).join(", ")}`);
  const sources = objects.map(({ source }) => source);
  return {
    objects: objects.map(({ object }) => object),
    refuse(caught, sent) {
      const error = AnantaError.from(caught);
      const lines = linesOf(error, sent?.indexes.flatMap((at) => sources[at] ?? []) ?? sources);
      if (lines.length > 0) end(lines, sent?.outcome);
      if (sent !== undefined) context.notify(sent.outcome);
      throw error;
    },
  };
}

/**
 * Ends the run when the cluster's feature level does not include a field of the objects. A replica of an older build
 * would drop the field instead of refusing it, so the level is checked before anything is sent.
 */
export async function checkFeatureLevel(context: Context, command: Command, files: CheckedFiles): Promise<void> {
  if (levelProblems(files.objects, FEATURE_LEVEL_FIRST).length === 0) return;
  const { featureLevel } = await surveyedView(context, command);
  if (featureLevel === null) return; // the cluster is still bootstrapping; leave the check to its Managers
  const problems = levelProblems(files.objects, featureLevel);
  if (problems.length > 0) files.refuse(levelError(problems));
}

/** Adds a hint for a file saved with `get -o yaml`: its generations conflict if the objects do not exist. */
const withAdvice = (problem: ServerProblem): ServerProblem =>
  problem.code === "GENERATION_CONFLICT" && problem.cause === "no-object"
    ? { ...problem, message: `${problem.message}; leave out metadata.generation to create it` }
    : problem;

/** Formats the Managers' validation errors with their file positions. */
function linesOf(error: AnantaError, sources: readonly Source[]): readonly ProblemLine[] {
  const problems = serverProblems(error);
  const lines = problems.flatMap((problem) => {
    const source = sources[problem.object];
    return source === undefined ? [] : [problemLine(source, withAdvice(problem))];
  });
  if (lines.length < problems.length) return []; // some have no position: use the Managers' message
  const count = error.facts["problemCount"];
  const more = typeof count === "number" ? count - lines.length : 0;
  return more > 0 ? [...lines, `and ${more} more problems`] : lines;
}
