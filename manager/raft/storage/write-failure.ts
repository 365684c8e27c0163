/** Error message for a failed write. It names a cause on which an operator can act, above all a full disk. */
import { AnantaError } from "../../../lib/core/errors.js";

const NO_SPACE = /ENOSPC|no space left/i;

export function writeFailure(what: string, cause: unknown): AnantaError {
  const reason = reasonOf(cause);
  const full = NO_SPACE.test(reason);
  const advice = full ? " The file system is full; make room and start the process again." : "";
  return new AnantaError(
    "STORAGE_FAILED",
    `${what}: ${reason}${/[.!]$/.test(reason) ? "" : "."}${advice}`,
    { full },
    { cause },
  );
}

/** The innermost cause is the most specific one, because LevelDB's error is wrapped. */
function reasonOf(cause: unknown): string {
  let error: unknown = cause;
  while (error instanceof Error && error.cause instanceof Error) error = error.cause;
  return error instanceof Error ? error.message : String(error);
}
