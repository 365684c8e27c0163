/** `ananta delete TYPE NAME...`, `TYPE -l SELECTOR` or `-f FILE`: deletes all of the objects, or none. */
import { Command, Option } from "commander";
import { DEFAULT_TENANT, isKind, KIND_WORDS } from "../../lib/objects/kinds.js";
import { isMapping } from "../../lib/objects/unchecked.js";
import type { Context } from "../context.js";
import { UsageError } from "../terminal/exit-codes.js";
import {
  countProblems,
  fileText,
  inTenant,
  problemLine,
  readManifests,
  type ManifestObject,
  type ProblemLine,
} from "../objects/manifests.js";
import { ChangeOutput, outputOption } from "../objects/change-output.js";
import { collect } from "../objects/changing.js";
import { deleteAll, type Deletion, type DeletionOptions } from "../objects/deleting.js";
import { objectType, parseTargets } from "../objects/resource-types.js";
import { select, selectedKinds, SELECTOR_FLAGS } from "../objects/selecting.js";

interface DeleteOptions extends DeletionOptions {
  readonly filename: readonly string[];
  readonly selector?: string;
  readonly tenant?: string;
}

export function deleteCommand(context: Context): Command {
  return new Command("delete")
    .description("delete objects by name, by labels or from files, all or none")
    .argument("[target...]", "TYPE NAME..., TYPE/NAME..., or TYPE,TYPE... with --selector")
    .option("-f, --filename <file>", 'file or folder, "-" for standard input; may be repeated', collect, [])
    .addOption(new Option(SELECTOR_FLAGS, "all objects of the types whose labels match").conflicts("filename"))
    .option("--dry-run", "check everything, name the connections that would end, delete nothing")
    .option("--ignore-not-found", "a missing object counts as deleted")
    .option("--no-wait", "do not wait until no MUX uses them any more")
    .option("-t, --tenant <tenant>", "tenant of the objects", undefined)
    .addOption(outputOption())
    .action(context.runs(remove, { isChange: true }));
}

async function remove(context: Context, words: readonly string[], command: Command) {
  const options = command.opts<DeleteOptions>();
  const { selector, tenant = DEFAULT_TENANT } = options;
  let deletions: readonly Deletion[];
  if (selector !== undefined) {
    const selected = await select(context.client(command), selectedKinds(words, "deleted"), { tenant, selector });
    if (selected.length === 0) context.notify(`no object in tenant "${tenant}" has the labels ${selector}`);
    deletions = selected.map(({ ref }) => ({ ref, source: null }));
  } else deletions = options.filename.length > 0 ? await fromFiles(context, options, words) : fromWords(words, tenant);
  const { deleted, exitCode } = await deleteAll(context, command, deletions, {
    ...options,
    // Somebody else may delete a selected object first.
    ignoreNotFound: options.ignoreNotFound === true || selector !== undefined,
    outcome: "nothing was deleted",
  });
  new ChangeOutput(context, command).refs(deleted);
  return exitCode;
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
    const where = countProblems(problems, options.filename, manifests.fileCount);
    throw context.refusal(problems, `${where}; nothing was deleted`);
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
  const fields = isMapping(value) ? value : {};
  const metadata = isMapping(fields["metadata"]) ? fields["metadata"] : {};
  const { kind } = fields;
  const { name, tenant: own = DEFAULT_TENANT } = metadata;
  if (!isKind(kind)) problems.push(problemLine(source, { path: "kind", message: `use ${KIND_WORDS}` }));
  else if (typeof name !== "string" || typeof own !== "string")
    problems.push(problemLine(source, { path: "metadata.name", message: "missing; name the object" }));
  else return [{ ref: { kind, tenant: kind === "Tenant" ? name : own, name }, source }];
  return [];
}
