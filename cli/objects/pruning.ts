/**
 * `ananta apply --prune -l SELECTOR`: deletes objects that have the labels and are not in the files. They are chosen
 * before the files are applied, and deleted afterwards if they are still the same. So an object that somebody else
 * creates or changes meanwhile stays.
 */
import type { Command } from "commander";
import type { Client } from "../../lib/client/client.js";
import { operator } from "../../lib/client/methods.js";
import { AnantaError } from "../../lib/core/errors.js";
import { FEATURE_LEVEL_FIRST } from "../../lib/core/feature-level.js";
import { type ApplyObject, definitionOf, OBJECT_KINDS, objectKey, type ObjectRef } from "../../lib/objects/kinds.js";
import type { Context } from "../context.js";
import { EXIT, type ExitCode, UsageError } from "../terminal/exit-codes.js";
import { OBJECTS_MAX } from "./apply-steps.js";
import { ChangeOutput } from "./change-output.js";
import { printWarnings, shortName } from "./changing.js";
import { deleteAll, type DeletionOptions, wouldBeDeleted } from "./deleting.js";
import { parseLabelSelector } from "./label-selector.js";
import { select } from "./selecting.js";

/** Returns the objects to delete in the files' tenants, each before the objects that it may reference. */
export async function prunable(
  client: Client,
  objects: readonly ApplyObject[],
  selector: string,
): Promise<readonly ObjectRef[]> {
  const selects = parseLabelSelector(selector);
  if (selects({}))
    throw new UsageError(`${selector} would prune all objects without labels; select by a label, as in -l app=shop`);
  const stranger = objects.find(({ labels }) => !selects(labels));
  if (stranger !== undefined)
    throw new UsageError(
      `${shortName(stranger.ref)} does not match ${selector}, so it would never be pruned; label it`,
    );
  const { featureLevel } = (await client.read(operator.clusterStatus, {})).response;
  // Older Managers refuse to list a kind that they do not know.
  const kinds = OBJECT_KINDS.filter((kind) => definitionOf(kind).level <= (featureLevel || FEATURE_LEVEL_FIRST));
  const kept = new Set(objects.map(({ ref }) => objectKey(ref)));
  const refs: ObjectRef[] = [];
  for (const tenant of new Set(objects.map(({ ref }) => ref.tenant)))
    for (const { ref } of await select(client, kinds.toReversed(), { tenant, selector }))
      if (!kept.has(objectKey(ref))) refs.push(ref);
  return refs;
}

export async function prune(
  context: Context,
  command: Command,
  refs: readonly ObjectRef[],
  options: DeletionOptions,
): Promise<ExitCode> {
  let exitCode: ExitCode = EXIT.ok;
  for (let at = 0; at < refs.length; at += OBJECTS_MAX) {
    const part = refs.slice(at, at + OBJECTS_MAX);
    if (options.dryRun === true) {
      await preview(context, command, part);
      continue;
    }
    const outcome = `the files were applied, but ${refs.length - at} objects were not pruned`;
    const deletions = part.map((ref) => ({ ref, source: null }));
    const done = await deleteAll(context, command, deletions, { ...options, ignoreNotFound: true, outcome });
    exitCode ||= done.exitCode;
  }
  return exitCode;
}

/** Dry run of pruning. The files are not applied yet, so an object that is still in use only causes a warning. */
async function preview(context: Context, command: Command, refs: ObjectRef[]): Promise<void> {
  try {
    const { response } = await context.client(command).read(operator.checkDelete, { refs });
    printWarnings(context, response.warnings);
  } catch (caught) {
    const error = AnantaError.from(caught);
    if (error.code !== "FAILED_PRECONDITION") throw error;
    printWarnings(context, [`${error.message}; pruning fails unless the files end that use`]);
  }
  const output = new ChangeOutput(context, command);
  for (const ref of refs) output.say(wouldBeDeleted(ref));
}
