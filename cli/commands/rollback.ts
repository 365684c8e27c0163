/** `ananta rollback TYPE NAME`: applies an earlier generation of an object again. */
import { Command } from "commander";
import { operator } from "../../lib/client/methods.js";
import { type ApplyObject, DEFAULT_TENANT } from "../../lib/objects/kinds.js";
import type { Context } from "../context.js";
import { objectChange } from "../objects/object-changes.js";
import { oneObject } from "../objects/resource-types.js";
import { conflict, finish, readStored, storedOf, update, withUpdateOptions } from "../objects/updating.js";
import { UsageError } from "../terminal/exit-codes.js";
import { refOf } from "../objects/vip-address.js";

interface RollbackOptions {
  readonly to?: string;
  readonly tenant: string;
}

export function rollbackCommand(context: Context): Command {
  return withUpdateOptions(new Command("rollback"))
    .description("return an object to an earlier generation, as history shows it")
    .argument("<target...>", "TYPE NAME, or TYPE/NAME")
    .option("--to <generation>", "the generation; default: the one before the current one")
    .option("-t, --tenant <tenant>", "tenant of the object", DEFAULT_TENANT)
    .action(context.runsWithOptions(rollback, { isChange: true }));
}

async function rollback(context: Context, words: readonly string[], options: RollbackOptions, command: Command) {
  const { kind, name } = oneObject(words, "rollback", "rolled back");
  if (options.to !== undefined && !(/^[1-9][0-9]*$/.test(options.to) && Number.isSafeInteger(Number(options.to))))
    throw new UsageError(`--to: "${options.to}" is not a generation; use one that ananta history shows`);
  const client = context.client(command);
  const ref = await refOf(client, kind, { name, tenant: options.tenant, stale: false });
  const base = await readStored(client, ref);
  const generation = Number(options.to ?? (base.expectedGeneration ?? 1) - 1);
  const { response } = await client.read(operator.getGeneration, { ref: { ...ref, generation } });
  const earlier: ApplyObject = storedOf(response.object!); // always set in the response
  if (options.to === undefined)
    context.retryAdvice = `Repeat it only with --to ${generation}: a second rollback would undo the first.`;
  const done = await update(context, command, async (reader) => {
    const current = await reader.get(ref);
    // A rollback writes all fields, so it would undo a concurrent change, unless that is the same rollback.
    const { fields } = objectChange(base, current);
    if (fields.length > 0 && objectChange(earlier, current).change !== "unchanged") throw conflict(ref, fields);
    return [earlier];
  });
  return finish(context, command, done);
}
