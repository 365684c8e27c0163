/** `ananta apply -f FILE`: applies all objects of all files, or none; with --in-steps, as many as it can. */
import { Command } from "commander";
import { AnantaError } from "../../lib/core/errors.js";
import { FEATURE_LEVEL_MAX } from "../../lib/core/feature-level.js";
import { wireApplyObject } from "../../lib/documents/wire.js";
import { lacksAddress } from "../../lib/objects/chosen-address.js";
import type { ApplyObject, ObjectRef } from "../../lib/objects/kinds.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { Context } from "../context.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import {
  collect,
  printOutcomes,
  shortName,
  reportNotInForce,
  printWarnings,
  waitInForce,
} from "../objects/changing.js";
import { ChangeOutput, outputOption } from "../objects/change-output.js";
import { prunable, prune } from "../objects/pruning.js";
import { SELECTOR_FLAGS } from "../objects/selecting.js";
import { stepsOf } from "../objects/apply-steps.js";
import { type CheckedFiles, checkFeatureLevel, readCheckedFiles } from "../objects/checked-files.js";
import { operator } from "../../lib/client/methods.js";

interface ApplyOptions {
  readonly filename: readonly string[];
  readonly dryRun?: boolean;
  readonly inSteps?: boolean;
  readonly prune?: boolean;
  readonly selector?: string;
  readonly wait: boolean;
  readonly tenant?: string;
}

export function applyCommand(context: Context): Command {
  return new Command("apply")
    .description("create or change objects from YAML or JSON files, all or none")
    .requiredOption("-f, --filename <file>", 'file or folder, "-" for standard input; may be repeated', collect, [])
    .option("--dry-run", "check everything, change nothing")
    .option("--in-steps", "apply a large set in several requests; a refused one leaves the earlier ones in force")
    .option("--prune", "then delete objects that match --selector and are not in the files")
    .option(SELECTOR_FLAGS, "with --prune: labels of all objects that these files manage")
    .option("--no-wait", "do not wait until every live MUX uses the change")
    .option("-t, --tenant <tenant>", "tenant of objects that name none")
    .addOption(outputOption())
    .action(context.runs(apply, { isChange: true }));
}

async function apply(context: Context, command: Command) {
  const options = command.opts<ApplyOptions>();
  const { selector } = options;
  if ((options.prune === true) !== (selector !== undefined))
    throw new UsageError("--prune and --selector go together, as in --prune -l app=shop");
  const client = context.client(command);
  const files = await readCheckedFiles(context, options, "nothing was applied");
  await checkFeatureLevel(context, command, files);
  const surplus = selector === undefined ? [] : await prunable(client, files.objects, selector);
  const applied = await applyFiles(context, command, files);
  new ChangeOutput(context, command).objects(files.objects);
  const pruned = await prune(context, command, surplus, options);
  return applied || pruned;
}

async function applyFiles(context: Context, command: Command, files: CheckedFiles) {
  const options = command.opts<ApplyOptions>();
  const client = context.client(command);
  const output = new ChangeOutput(context, command);
  let startMs = client.clock.nowMs();
  const dryRun = options.dryRun === true;
  const steps = options.inSteps === true ? stepsOf(files.objects) : [[...files.objects.keys()]];
  const awaited: ObjectRef[] = [];
  let index = 0;
  for (const [done, indexes] of steps.entries()) {
    const objects = indexes.flatMap((at) => files.objects[at] ?? []);
    const request = { objects: objects.map(wireApplyObject), dryRun, featureLevel: FEATURE_LEVEL_MAX };
    if (options.inSteps === true) {
      startMs = client.clock.nowMs();
      context.notify(`step ${done + 1} of ${steps.length}: ${objects.length} objects`);
    }
    const { response } = await client.change(operator.apply, request).catch((caught: unknown) => {
      if (options.inSteps !== true) return files.refuse(withAdvice(caught));
      const outcome = `${done} of ${steps.length} steps were applied; the same command applies the rest`;
      return files.refuse(caught, { indexes, outcome });
    });
    printWarnings(context, response.warnings);
    if (dryRun) {
      for (const { ref } of objects) output.say(`${shortName(ref)} would be accepted (dry run)`);
      printChosenAddresses(output, objects, response.addresses, "would have");
      if (steps.length > 1) context.notify("later steps need the first one, so only their text was checked");
      return EXIT.ok;
    }
    const applied = printOutcomes(output, response.outcomes);
    printChosenAddresses(output, objects, response.addresses, "has");
    if (!response.inForce) awaited.push(...applied);
    index = response.index;
  }
  if (!options.wait || awaited.length === 0) return EXIT.ok;
  const left = await waitInForce(client, awaited, {
    untilMs: startMs + client.timeoutMs,
    waiting: (count) => context.progress.show(`waiting for the MUXes to use ${count} objects`),
  });
  return reportNotInForce(context, left, index, client.timeoutMs);
}

/** Prints the address that the Managers assigned to each Vip whose spec has none. */
function printChosenAddresses(
  output: ChangeOutput,
  objects: readonly ApplyObject[],
  addresses: readonly ananta.v1.VipAddress[],
  verb: string,
): void {
  objects
    .filter(({ ref }) => ref.kind === "Vip")
    .forEach((vip, at) => {
      if (lacksAddress(vip)) output.say(`${shortName(vip.ref)} ${verb} the address ${addresses[at]?.address ?? ""}`);
    });
}

/** Adds a hint at `--in-steps` to the error for a request that is too large. */
function withAdvice(caught: unknown): AnantaError {
  const error = AnantaError.from(caught);
  if (error.facts["byteCount"] === undefined) return error;
  return new AnantaError(error.code, `${error.message} (--in-steps divides the objects)`, error.facts);
}
