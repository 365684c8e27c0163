/** `ananta site`: turns one description of a site into the files of all its servers. It needs no Manager. */
import { Command } from "commander";
import { join } from "node:path";
import { AnantaError } from "../../lib/core/errors.js";
import type { Context } from "../context.js";
import { readFailure } from "../objects/manifests.js";
import { renderSite } from "../site/render.js";
import { changesIn, type FileChange, writeRendered } from "../site/rendered-folder.js";
import { readSite } from "../site/site-file.js";
import { EXIT, UsageError } from "../terminal/exit-codes.js";
import { createTable } from "../terminal/table.js";

interface RenderOptions {
  readonly out: string;
  readonly overwrite?: boolean;
}

export function siteCommand(context: Context): Command {
  const site = new Command("site").description("files for all servers, from one description of the site");
  site
    .command("render <file>")
    .description("check a site file, and write settings and systemd units for each of its servers")
    .requiredOption("--out <folder>", "folder with one folder per server")
    .option("--overwrite", "replace files that were changed by hand")
    .action(context.runsWithOptions(render));
  return site;
}

async function render(context: Context, file: string, { out, overwrite = false }: RenderOptions) {
  const { files } = context.shell;
  const name = file === "-" ? "<stdin>" : file;
  const read = readSite(name, await files.read(file).catch((caught: unknown) => unusable(file, caught)));
  if ("problems" in read) {
    const count = read.problems.length;
    throw context.refusal(read.problems, `${count} problem${count === 1 ? "" : "s"} in ${name}; nothing was written`);
  }
  const rendered = renderSite(read.site);
  const changes = await changesIn(out, rendered, files).catch((caught: unknown) => unusable(out, caught));
  const edited = changes.filter(({ isEdited }) => isEdited);
  if (edited.length > 0 && !overwrite) refuseEdited(context, out, edited);
  await writeRendered(out, rendered, changes, files).catch((caught: unknown) => unusable(out, caught));
  print(context, out, { changes, count: rendered.length });
  return EXIT.ok;
}

function refuseEdited(context: Context, out: string, edited: readonly FileChange[]): never {
  for (const { path } of edited) context.notify(`${join(out, path)}: changed by hand`);
  throw new AnantaError(
    "FAILED_PRECONDITION",
    "nothing was written; move the changes into the site file, or replace them with --overwrite",
  );
}

function print(
  context: Context,
  out: string,
  { changes, count }: { readonly changes: readonly FileChange[]; readonly count: number },
): void {
  const word = ({ kind, isEdited }: FileChange): string =>
    kind === "leftover" ? "removed" : isEdited ? "replaced" : kind;
  if (changes.length > 0) {
    const rows = changes.map((change) => [word(change), join(out, change.path)]);
    context.print(createTable(["FILE", "PATH"], context.paint).render(rows, { header: false }));
  }
  const unchanged = count - changes.filter(({ kind }) => kind !== "leftover").length;
  context.print(`${out}: ${changes.length} files written or removed, ${unchanged} unchanged\n`);
}

/** Rethrows a file system error as a UsageError, so that no stack trace is printed. */
function unusable(path: string, caught: unknown): never {
  if (!(caught instanceof Error && "code" in caught)) throw caught;
  const place = "path" in caught && typeof caught.path === "string" ? caught.path : path;
  throw new UsageError(`${place}: ${readFailure(caught)}`);
}
