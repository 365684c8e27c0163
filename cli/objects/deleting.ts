/** Deletes objects in one request, all or none, for `delete` and `apply --prune`. */
import type { Command } from "commander";
import { operator } from "../../lib/client/methods.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ObjectRef } from "../../lib/objects/kinds.js";
import { formatProblem } from "../../lib/objects/problems.js";
import type { Context } from "../context.js";
import { EXIT, type ExitCode } from "../terminal/exit-codes.js";
import { ChangeOutput } from "./change-output.js";
import { printOutcomes, printWarnings, reportNotInForce, shortName, waitInForce } from "./changing.js";
import { problemLine, type Source } from "./manifests.js";
import { serverProblems } from "../../lib/objects/server-problems.js";

export interface Deletion {
  /** If `generation` is set, the deletion fails unless the object still has that generation. */
  readonly ref: ObjectRef & { readonly generation?: number };
  /** File of the object; null: it was named or selected on the command line. */
  readonly source: Source | null;
}

export interface DeletionOptions {
  readonly dryRun?: boolean;
  readonly wait: boolean;
  readonly ignoreNotFound?: boolean;
}

/** Returns the objects that were deleted. `outcome` ends the report of a refusal: "nothing was deleted". */
export async function deleteAll(
  context: Context,
  command: Command,
  wanted: readonly Deletion[],
  options: DeletionOptions & { readonly outcome: string },
): Promise<{ readonly deleted: readonly ObjectRef[]; readonly exitCode: ExitCode }> {
  let deletions = wanted;
  while (deletions.length > 0) {
    const refs = deletions.map(({ ref }) => ref);
    try {
      return { deleted: refs, exitCode: await request(context, command, refs, options) };
    } catch (caught) {
      const error = AnantaError.from(caught);
      const problems = serverProblems(error);
      const missing = new Set(problems.filter(({ code }) => code === "NOT_FOUND").map(({ object }) => object));
      if (options.ignoreNotFound === true && missing.size > 0 && missing.size === problems.length) {
        deletions = deletions.filter((_, position) => !missing.has(position)); // each round removes at least one item
        continue;
      }
      if (problems.length === 0) throw error;
      const lines = problems.map((problem) => {
        const source = deletions[problem.object]?.source ?? null;
        return source === null ? formatProblem({ path: "", message: problem.message }) : problemLine(source, problem);
      });
      const isChanged = problems.some(({ code }) => code === "GENERATION_CONFLICT");
      const why = isChanged ? "somebody else has just changed a selected object; " : "";
      throw context.refusal(lines, `${why}${options.outcome}`);
    }
  }
  return { deleted: [], exitCode: EXIT.ok };
}

async function request(context: Context, command: Command, refs: ObjectRef[], options: DeletionOptions) {
  const client = context.client(command);
  const output = new ChangeOutput(context, command);
  const untilMs = client.clock.nowMs() + client.timeoutMs;
  if (options.dryRun === true) {
    const { response } = await client.read(operator.checkDelete, { refs });
    printWarnings(context, response.warnings);
    for (const ref of refs) output.say(wouldBeDeleted(ref));
    return EXIT.ok;
  }
  const { response } = await client.change(operator.delete, { refs });
  printWarnings(context, response.warnings);
  const deleted = printOutcomes(output, response.outcomes);
  if (!options.wait || response.inForce) return EXIT.ok;
  const left = await waitInForce(client, deleted, {
    untilMs,
    waiting: (count) => context.progress.show(`waiting for the MUXes to drop ${count} objects`),
  });
  return reportNotInForce(context, left, response.index, client.timeoutMs);
}

export const wouldBeDeleted = (ref: ObjectRef): string => `${shortName(ref)} would be deleted (dry run)`;
