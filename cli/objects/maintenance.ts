/** Common parts of the commands that drain hosts and MUXes. */
import type { Command } from "commander";
import type { Context } from "../context.js";
import { EXIT, type ExitCode, UsageError } from "../terminal/exit-codes.js";

/** Maximum length in characters of `--reason`. */
const REASON_MAX = 256;

/** Returns the option `--reason`. Throws a UsageError if it is empty or too long. */
export function reasonOf(command: Command): string {
  const reason = command.opts<{ readonly reason: string }>().reason.trim();
  if (reason !== "" && reason.length <= REASON_MAX) return reason;
  throw new UsageError(`--reason: ${reason.length} characters; use 1 to ${REASON_MAX}`);
}

/** Returns the exit code for a committed change: it shows whether all MUXes have the change in force. */
export function exitCodeOf(
  context: Context,
  { index, inForce }: { readonly index: number; readonly inForce: boolean },
): ExitCode {
  if (inForce) return EXIT.ok;
  context.notify(`committed at index ${index}, but not in force on all MUXes in time. See \`ananta get muxes\`.`);
  return EXIT.unhealthy;
}
