/** `ananta delete TYPE NAME...` or `ananta delete -f FILE`: deletes all of the objects, or none. */
import { Command } from "commander";
import { AnantaError } from "../../lib/core/errors.js";
import { formatProblem } from "../../lib/objects/problems.js";
import { DEFAULT_TENANT, isKind, KIND_WORDS, type ObjectRef } from "../../lib/objects/kinds.js";
import type { Context } from "../context.js";
import { EXIT, ReportedError, UsageError } from "../terminal/exit-codes.js";
import {
  countProblems,
  fileText,
  inTenant,
  isRecord,
  problemLine,
  readManifests,
  type ManifestObject,
  type ProblemLine,
  type Source,
} from "../objects/manifests.js";
import { operator } from "../../lib/client/methods.js";
import { objectType, parseTargets } from "../objects/resource-types.js";
import { serverProblems } from "../objects/server-problems.js";
import {
  collect,
  printOutcomes,
  printWarnings,
  reportNotInForce,
  shortName,
  waitInForce,
} from "../objects/changing.js";

interface DeleteOptions {
  readonly filename: readonly string[];
  readonly dryRun?: boolean;
  readonly wait: boolean;
  readonly ignoreNotFound?: boolean;
  readonly tenant?: string;
}

interface Deletion {
  readonly ref: ObjectRef;
  /** File of the object; null: it was named on the command line. */
  readonly source: Source | null;
}

export function deleteCommand(context: Context): Command {
  return new Command("delete")
    .description("delete objects by name or from files, all or none")
    .argument("[target...]", "TYPE NAME..., or TYPE/NAME...")
    .option("-f, --filename <file>", 'file or folder, "-" for standard input; may be repeated', collect, [])
    .option("--dry-run", "check everything, name the connections that would end, delete nothing")
    .option("--ignore-not-found", "a missing object counts as deleted")
    .option("--no-wait", "do not wait until no MUX uses them any more")
    .option("-t, --tenant <tenant>", "tenant of the objects", undefined)
    .action(
      context.action(
        (words: readonly string[], _options: unknown, command: Command) => remove(context, words, command),
        { isChange: true },
      ),
    );
}

async function remove(context: Context, words: readonly string[], command: Command) {
  const options = command.opts<DeleteOptions>();
  const client = context.client(command);
  const startMs = client.clock.nowMs();
  let deletions =
    options.filename.length > 0
      ? await fromFiles(context, options, words)
      : fromWords(words, options.tenant ?? DEFAULT_TENANT);
  for (;;) {
    try {
      if (deletions.length === 0) return EXIT.ok;
      const request = { refs: deletions.map(({ ref }) => ref) };
      if (options.dryRun === true) {
        const { response } = await client.read(operator.checkDelete, request);
        printWarnings(context, response.warnings);
        for (const { ref } of deletions) context.print(`${shortName(ref)} would be deleted (dry run)\n`);
        return EXIT.ok;
      }
      const { response } = await client.change(operator.delete, request);
      printWarnings(context, response.warnings);
      const changed = printOutcomes(context, response.outcomes);
      if (!options.wait || response.inForce) return EXIT.ok;
      const left = await waitInForce(client, changed, {
        untilMs: startMs + client.timeoutMs,
        waiting: (count) => context.progress.show(`waiting for the MUXes to drop ${count} objects`),
      });
      return reportNotInForce(context, left, response.index, client.timeoutMs);
    } catch (caught) {
      const error = AnantaError.from(caught);
      const problems = serverProblems(error);
      const missing = new Set(problems.filter(({ code }) => code === "NOT_FOUND").map(({ object }) => object));
      if (options.ignoreNotFound === true && missing.size > 0 && missing.size === problems.length) {
        deletions = deletions.filter((_, position) => !missing.has(position)); // each round removes at least one item
        continue;
      }
      if (problems.length === 0) throw error;
      for (const problem of problems) {
        const source = deletions[problem.object]?.source ?? null;
        context.notify(
          source === null ? formatProblem({ path: "", message: problem.message }) : problemLine(source, problem),
        );
      }
      context.notify(`${context.paintError("error:")} nothing was deleted`);
      throw new ReportedError(EXIT.refused);
    }
  }
}

function fromWords(words: readonly string[], tenant: string): readonly Deletion[] {
  return parseTargets(words).map(({ type, name }) => {
    const { kind } = objectType(type, "deleted");
    if (name === null) throw new UsageError(`name what to delete: ananta delete ${type.name} NAME...`);
    return { ref: { kind, tenant, name }, source: null };
  });
}

/** Reads kind and name of each object. Other fields are ignored, because they may be out of date. */
async function fromFiles(
  context: Context,
  options: DeleteOptions,
  words: readonly string[],
): Promise<readonly Deletion[]> {
  if (words.length > 0) throw new UsageError("give names or -f FILE, not both");
  const manifests = await readManifests(options.filename, context.shell.files);
  const problems: ProblemLine[] = [...manifests.problems];
  const deletions = manifests.objects.flatMap((object) => deletionOf(object, options.tenant ?? null, problems));
  if (problems.length > 0) {
    for (const line of problems) context.notify(line);
    context.notify(
      `${context.paintError("error:")} ${countProblems(problems, options.filename, manifests.fileCount)}; nothing was deleted`,
    );
    throw new ReportedError(EXIT.refused);
  }
  if (deletions.length === 0) throw new UsageError(`no objects in ${options.filename.map(fileText).join(", ")}`);
  return deletions.reverse(); // objects that refer to others are usually written after them
}

function deletionOf(
  { value: written, source }: ManifestObject,
  tenant: string | null,
  problems: ProblemLine[],
): readonly Deletion[] {
  const value = inTenant(written, tenant);
  const fields = isRecord(value) ? value : {};
  const metadata = isRecord(fields["metadata"]) ? fields["metadata"] : {};
  const { kind } = fields;
  const { name, tenant: own = DEFAULT_TENANT } = metadata;
  if (!isKind(kind)) problems.push(problemLine(source, { path: "kind", message: `use ${KIND_WORDS}` }));
  else if (typeof name !== "string" || typeof own !== "string")
    problems.push(problemLine(source, { path: "metadata.name", message: "missing; name the object" }));
  else return [{ ref: { kind, tenant: kind === "Tenant" ? name : own, name }, source }];
  return [];
}
