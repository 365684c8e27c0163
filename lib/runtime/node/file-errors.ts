/** Errors of the file system. Only ENOENT says that a file is absent: after any other error it may be intact. */
import { AnantaError } from "../../core/errors.js";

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

export function storageFailure(verb: string, path: string, caught: unknown): AnantaError {
  if (caught instanceof AnantaError) return caught;
  const reason = caught instanceof Error ? caught.message : String(caught);
  return new AnantaError(
    "STORAGE_FAILED",
    `cannot ${verb} ${path}: ${reason}`,
    { path, reason: systemCode(caught) },
    { cause: caught },
  );
}
