/** Errors of the file system. Only ENOENT says that a file is absent: after any other error it may be intact. */
import { statSync } from "node:fs";
import { AnantaError, messageOf } from "../../core/errors.js";

export function systemCode(caught: unknown): string | undefined {
  return caught instanceof Error && "code" in caught && typeof caught.code === "string" ? caught.code : undefined;
}

/** Handler for `catch` that returns `otherwise` for a file that does not exist, and throws all other errors. */
export const ifAbsent =
  <Value>(otherwise: Value) =>
  (caught: unknown): Value => {
    if (systemCode(caught) === "ENOENT") return otherwise;
    throw caught;
  };

/** Like `existsSync`, but throws on an I/O error instead of returning false. */
export function isPresent(path: string): boolean {
  try {
    statSync(path);
    return true;
  } catch (caught) {
    if (systemCode(caught) === "ENOENT") return false;
    throw storageFailure("look for", path, caught);
  }
}

/** Error codes caused by a file's absence, type or permissions. Retrying does not help; rewriting the file does. */
const LASTING = ["EACCES", "EISDIR", "ELOOP", "ENOENT", "ENOTDIR", "ENXIO", "EPERM"];

/** True if a system call has failed for a reason that may be gone at the next attempt. */
export const mayPass = (caught: unknown): boolean =>
  caught instanceof Error && "syscall" in caught && !LASTING.includes(systemCode(caught) ?? "");

export function storageFailure(verb: string, path: string, caught: unknown): AnantaError {
  if (caught instanceof AnantaError) return caught;
  return new AnantaError(
    "STORAGE_FAILED",
    `cannot ${verb} ${path}: ${messageOf(caught)}`,
    { path, reason: systemCode(caught) },
    { cause: caught },
  );
}
