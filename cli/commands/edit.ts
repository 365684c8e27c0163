/** `ananta edit TYPE NAME`: changes an object in an editor. Concurrent changes to other fields are kept. */
import { Command } from "commander";
import { documentFromWire, wireApplyObject } from "../../lib/documents/wire.js";
import { type ApplyObject, DEFAULT_TENANT, objectKey } from "../../lib/objects/kinds.js";
import type { Context } from "../context.js";
import { shortName } from "../objects/changing.js";
import { checkFeatureLevel, readCheckedFiles } from "../objects/checked-files.js";
import { oneObject } from "../objects/resource-types.js";
import { finish, mergedWith, readStored, type Update, update, withUpdateOptions } from "../objects/updating.js";
import { UsageError } from "../terminal/exit-codes.js";
import { serialize } from "../terminal/output.js";
import { refOf } from "../objects/vip-address.js";

const HEADER = "# Save and close to apply the changes. Close without saving to change nothing.\n";

export function editCommand(context: Context): Command {
  return withUpdateOptions(new Command("edit"))
    .description("change an object in the editor that VISUAL or EDITOR names")
    .argument("<target...>", "TYPE NAME, or TYPE/NAME")
    .option("-t, --tenant <tenant>", "tenant of the object", DEFAULT_TENANT)
    .action(context.runsWithOptions(edit, { isChange: true }));
}

async function edit(
  context: Context,
  words: readonly string[],
  { tenant }: { readonly tenant: string },
  command: Command,
) {
  const { kind, name } = oneObject(words, "edit", "edited");
  const client = context.client(command);
  const ref = await refOf(client, kind, { name, tenant, stale: false });
  const base = await readStored(client, ref);
  const text = HEADER + serialize(documentFromWire(wireApplyObject(base)), "yaml");
  const draft = await context.shell.edit(`${ref.name}.yaml`, text);
  const done = await applyDraft(context, command, base, draft.path).catch((caught: unknown) => {
    context.notify(`your text is kept in ${draft.path}`);
    throw caught;
  });
  await draft.discard();
  return finish(context, command, done);
}

async function applyDraft(context: Context, command: Command, base: ApplyObject, path: string): Promise<Update> {
  const files = await readCheckedFiles(context, { filename: [path] }, "nothing was changed");
  const [mine, ...others] = files.objects;
  if (mine === undefined || others.length > 0 || objectKey(mine.ref) !== objectKey(base.ref))
    throw new UsageError(`the text must be ${shortName(base.ref)} alone; ananta apply creates other objects`);
  await checkFeatureLevel(context, command, files);
  return update(context, command, async (reader) => [mergedWith(await reader.get(base.ref), base, mine)]).catch(
    (caught: unknown) => files.refuse(caught),
  );
}
