/** Files of keys and certificates: readable by their owner only, complete or absent, and never replaced by accident. */
import { link, mkdir, open, readFile, rename, rm } from "node:fs/promises";
import { dirname } from "node:path";
import { AnantaError } from "../../lib/core/errors.js";
import { decodeFileText } from "../../lib/core/file-text.js";

const OWNER_ONLY = 0o600;
/** Permissions of group and others. */
const OTHERS = 0o077;
const FOLDER_OWNER_ONLY = 0o700;

/** Returns null for a file that does not exist. */
export async function readIfPresent(path: string): Promise<string | null> {
  try {
    return decodeFileText(await readFile(path));
  } catch (caught) {
    if (codeOf(caught) === "ENOENT") return null;
    throw failed("read", path, caught);
  }
}

/**
 * Writes a file with mode 0600. An existing file is an error unless `replace` is true. So is a file system that lets
 * other users read the file nevertheless, such as most mounts of FAT.
 */
export async function writePrivate(path: string, text: string, { replace = false } = {}): Promise<void> {
  const unfinished = `${path}.${process.pid}.tmp`;
  try {
    await mkdir(dirname(path), { recursive: true, mode: FOLDER_OWNER_ONLY });
    await rm(unfinished, { force: true });
    const file = await open(unfinished, "wx", OWNER_ONLY);
    try {
      // Windows has other permissions, which Node does not show.
      if (process.platform !== "win32" && ((await file.stat()).mode & OTHERS) !== 0)
        throw new Error("other users could read it, because this file system has no Unix permissions; use another one");
      await file.writeFile(text);
      await file.sync();
    } finally {
      await file.close();
    }
    if (replace) await rename(unfinished, path);
    else await publish(unfinished, path);
  } catch (caught) {
    throw failed("write", path, caught);
  } finally {
    await rm(unfinished, { force: true }).catch(() => undefined); // the folder may not exist
  }
}

/** Renames a file. Fails when the new name exists. */
async function publish(unfinished: string, path: string): Promise<void> {
  try {
    await link(unfinished, path);
  } catch (caught) {
    if (codeOf(caught) === "EEXIST") throw caught;
    // Some file systems have no hard links. There, an empty file reserves the name.
    await (await open(path, "wx", OWNER_ONLY)).close();
    await rename(unfinished, path);
  }
}

/** Error of the file system as one that names the file. */
export function failed(verb: string, path: string, caught: unknown): AnantaError {
  if (codeOf(caught) === "EEXIST") return new AnantaError("ALREADY_EXISTS", `${path} exists`, { path });
  const reason = caught instanceof Error ? caught.message : String(caught);
  return new AnantaError("FAILED_PRECONDITION", `cannot ${verb} ${path}: ${reason}`, { path }, { cause: caught });
}

const codeOf = (caught: unknown): unknown => (caught instanceof Error && "code" in caught ? caught.code : undefined);
