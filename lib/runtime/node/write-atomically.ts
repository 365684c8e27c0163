/** Writes a file so that readers, and the next boot, find all of it or nothing. */
import { randomUUID } from "node:crypto";
import { link, open, rename, rm } from "node:fs/promises";
import { dirname } from "node:path";

export const OWNER_ONLY = 0o600;
/** Permissions of group and others. */
const OTHERS = 0o077;
/** Windows has other permissions, and cannot open a folder. */
const IS_UNIX = process.platform !== "win32";

export interface WriteOptions {
  /** Permissions, whatever the umask is. `OWNER_ONLY` fails on a file system that ignores it, such as FAT. */
  readonly mode?: number;
  /** Owner of the file. Ignored unless the process runs as root, because only root can chown. */
  readonly owner?: { readonly uid: number; readonly gid: number };
  /** False: an existing file stays, and the error has the code EEXIST. */
  readonly replace?: boolean;
  /** Path of the temporary file, for a sole writer that cleans up after an interrupted run. Default: a random name. */
  readonly unfinished?: string;
}

/** The folder must exist. Rejects with the errors of node:fs. */
export async function writeAtomically(
  path: string,
  text: string | Uint8Array,
  options: WriteOptions = {},
): Promise<void> {
  const { mode, owner, replace = true, unfinished = `${path}.${randomUUID()}.tmp` } = options;
  await rm(unfinished, { force: true });
  const file = await open(unfinished, "wx", mode);
  try {
    if (mode === OWNER_ONLY && IS_UNIX && ((await file.stat()).mode & OTHERS) !== 0)
      throw new Error("other users could read it, because this file system has no Unix permissions; use another one");
    if (mode !== undefined && mode !== OWNER_ONLY) await file.chmod(mode);
    if (owner !== undefined && process.getuid?.() === 0) await file.chown(owner.uid, owner.gid);
    await file.writeFile(text);
    await file.sync();
    await (replace ? rename : renameToNew)(unfinished, path);
  } finally {
    await file.close();
    await rm(unfinished, { force: true });
  }
  await syncFolder(dirname(path));
}

async function renameToNew(unfinished: string, path: string): Promise<void> {
  try {
    await link(unfinished, path);
  } catch (caught) {
    if ((caught as NodeJS.ErrnoException).code === "EEXIST") throw caught;
    // Some file systems have no hard links. There, an empty file reserves the name.
    await (await open(path, "wx", OWNER_ONLY)).close();
    await rename(unfinished, path);
  }
}

/** Makes the names in a folder durable, as far as its file system can. */
export async function syncFolder(folder: string): Promise<void> {
  if (!IS_UNIX) return;
  const entries = await open(folder, "r");
  try {
    await entries.sync();
  } catch (caught) {
    if ((caught as NodeJS.ErrnoException).code !== "EINVAL") throw caught;
  } finally {
    await entries.close();
  }
}
