/** Applies one command. It first looks for a stored answer, then runs the command's `apply`. */
import { assertNever } from "../../../lib/core/assert.js";
import { COMMANDS, type SubmittedCommand } from "../commands/commands.js";
import type { CommandResult } from "../commands/results.js";
import { expiredText } from "../sessions.js";
import { type ApplyContext, refuse } from "./outcome.js";

/** Executes the command, unless its origin shows that it was or may have been executed before. */
export function applySubmitted(context: ApplyContext, { origin, command }: SubmittedCommand): CommandResult {
  const row = COMMANDS.rowOf(command);
  if (origin === null) return row.apply(context, command);
  const { sessions } = context.state;
  const decision = sessions.admit(origin, context.nowMs);
  switch (decision.kind) {
    case "answered":
      return decision.result;
    case "expired":
      return refuse(context, "SESSION_EXPIRED", expiredText(decision));
    case "execute": {
      const result = row.apply(context, command);
      sessions.remember(origin, result);
      return result;
    }
    default:
      return assertNever(decision);
  }
}
