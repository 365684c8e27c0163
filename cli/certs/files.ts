/** Files of keys and certificates: readable by their owner only, complete or absent, and never replaced by accident. */
import { mkdir, readFile } from "node:fs/promises";
import { dirname } from "node:path";
import { AnantaError, messageOf } from "../../lib/core/errors.js";
import { decodeFileText } from "../../lib/core/file-text.js";
import { systemCode } from "../../lib/runtime/node/file-errors.js";
import { OWNER_ONLY, writeAtomically } from "../../lib/runtime/node/write-atomically.js";

const FOLDER_OWNER_ONLY = 0o700;

/** Returns null for a file that does not exist. */
export async function readIfPresent(path: string): Promise<string | null> {
  try {
    return decodeFileText(await readFile(path));
  } catch (caught) {
    if (systemCode(caught) === "ENOENT") return null;
    throw failed("read", path, caught);
  }
}

/**
 * Writes a file with mode 0600. An existing file is an error unless `replace` is true. So is a file system that lets
 * other users read the file nevertheless, such as most mounts of FAT.
 */
export async function writePrivate(path: string, text: string, { replace = false } = {}): Promise<void> {
  try {
    await mkdir(dirname(path), { recursive: true, mode: FOLDER_OWNER_ONLY });
    await writeAtomically(path, text, { mode: OWNER_ONLY, replace });
  } catch (caught) {
    throw failed("write", path, caught);
  }
}

/** Converts a file system error into an AnantaError that names the file. */
export function failed(verb: string, path: string, caught: unknown): AnantaError {
  if (systemCode(caught) === "EEXIST") return new AnantaError("ALREADY_EXISTS", `${path} exists`, { path });
  const message = `cannot ${verb} ${path}: ${messageOf(caught)}`;
  return new AnantaError("FAILED_PRECONDITION", message, { path }, { cause: caught });
}
