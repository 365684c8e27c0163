/**
 * Exit codes for scripts. "Outcome unknown" has its own code, because it is neither success nor failure. Only changes
 * use it; a read without an answer counts as unreachable.
 */
import type { AnantaError } from "../../lib/core/errors.js";
import { isTransient } from "../../lib/core/retry.js";

export const EXIT = {
  ok: 0,
  /** The server, or the check before the request, refused. Nothing was done. */
  refused: 1,
  usage: 2,
  /** It works, but not fully: unhealthy, not in force in time, or the output could not be written. */
  unhealthy: 3,
  /** No replica, no leader, or no answer in time. Nothing was done. */
  unreachable: 4,
  /** The change may or may not have taken effect. */
  outcomeUnknown: 5,
  /** For `diff` and `plan --detailed-exitcode`: the files differ from the stored objects. Nothing was done. */
  wouldChange: 6,
} as const;

/** Exit codes of `ananta scope` for its three answers. Errors have the codes above. */
export const SCOPE_EXIT = { "L4 OK": 0, "LB configuration": 1, "behind the backend": 2 } as const;

/** Exit code of `ananta dip sockets` if the sockets cannot be listed. A missing socket gives `unhealthy`. */
export const SOCKETS_UNKNOWN_EXIT = 2;

export type ExitCode = (typeof EXIT)[keyof typeof EXIT];

/** Error in the command line or in a file that it names. */
export class UsageError extends Error {
  override readonly name = "UsageError";
}

/** Error that was already reported to the user. Only the exit code remains to be set. */
export class ReportedError extends Error {
  override readonly name = "ReportedError";
  readonly exitCode: ExitCode;

  constructor(exitCode: ExitCode) {
    super(`exit code ${exitCode}`);
    this.exitCode = exitCode;
  }
}

export function exitCodeOf(error: AnantaError, isChange: boolean): ExitCode {
  if (isChange && error.outcomeUnknown) return EXIT.outcomeUnknown;
  return isTransient(error.code) ? EXIT.unreachable : EXIT.refused;
}
