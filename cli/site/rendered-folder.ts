/**
 * Writes rendered files into a folder without losing what somebody has changed there. `rendered.sha256` lists the
 * digest of each file as it was written (`sha256sum -c` reads it). A file that differs from its digest was changed by
 * hand.
 */
import { createHash } from "node:crypto";
import { join } from "node:path";
import type { Files } from "../terminal/shell.js";
import type { RenderedFile } from "./render.js";

const LIST = "rendered.sha256";

export interface FileChange {
  readonly path: string;
  /** `leftover`: an earlier run wrote the file, and the site no longer has it. */
  readonly kind: "new" | "changed" | "leftover";
  /** True if the file was edited by hand: its content differs from what the last run wrote. */
  readonly isEdited: boolean;
}

const digestOf = (text: string): string => createHash("sha256").update(text).digest("hex");

/** Compares the folder with the files. Files that are equal are not listed. */
export async function changesIn(
  folder: string,
  rendered: readonly RenderedFile[],
  files: Files,
): Promise<readonly FileChange[]> {
  const before = parseList((await textOf(join(folder, LIST), files)) ?? "");
  const changes: FileChange[] = [];
  for (const { path, text } of rendered) {
    const present = await textOf(join(folder, path), files);
    if (present === null) changes.push({ path, kind: "new", isEdited: false });
    else if (present !== text)
      changes.push({ path, kind: "changed", isEdited: before.get(path) !== digestOf(present) });
  }
  const paths = new Set(rendered.map(({ path }) => path));
  for (const [path, digest] of before) {
    if (paths.has(path)) continue;
    const present = await textOf(join(folder, path), files);
    if (present !== null) changes.push({ path, kind: "leftover", isEdited: digestOf(present) !== digest });
  }
  return changes;
}

/** Writes new and changed files, removes leftovers, and writes the list last. */
export async function writeRendered(
  folder: string,
  rendered: readonly RenderedFile[],
  changes: readonly FileChange[],
  files: Files,
): Promise<void> {
  const texts = new Map(rendered.map(({ path, text }) => [path, text]));
  for (const { path } of changes) {
    const text = texts.get(path);
    if (text === undefined) await files.remove(join(folder, path));
    else await files.write(join(folder, path), text);
  }
  const list = rendered.map(({ path, text }) => `${digestOf(text)}  ${path}\n`).join("");
  if ((await textOf(join(folder, LIST), files)) !== list) await files.write(join(folder, LIST), list);
}

/** Parses `rendered.sha256`. Ignores paths outside the folder, which this program never writes. */
const parseList = (text: string): ReadonlyMap<string, string> =>
  new Map(
    [...text.matchAll(/^([0-9a-f]{64}) {2}([^/].*)$/gm)]
      .map(([, digest = "", path = ""]) => [path, digest] as const)
      .filter(([path]) => !path.split("/").includes("..")),
  );

/** Returns null if there is no such file. */
async function textOf(path: string, files: Files): Promise<string | null> {
  try {
    return await files.read(path);
  } catch (caught) {
    if (caught instanceof Error && "code" in caught && caught.code === "ENOENT") return null;
    throw caught;
  }
}
