/** A command submitted to the leader, with its deadline and the callback for its result. */
import type { LogIndex } from "../../lib/core/brands.js";
import type { AnantaError } from "../../lib/core/errors.js";
import type { StageEvent } from "../seda/stage.js";
import { type Command, QUEUE_OF, type SubmittedCommand } from "../state/commands/commands.js";
import type { CommandResult } from "../state/commands/results.js";

export interface Submission {
  readonly submitted: SubmittedCommand;
  /** Deadline in ms by the monotonic clock of this replica. */
  readonly deadlineAtMs: number;
  /** Must be called exactly once. */
  reply(result: CommandResult): void;
}

/** A submission in the queue of a stage. */
export interface QueuedSubmission extends StageEvent {
  readonly submission: Submission;
}

/** Returns the result of a command that was refused before it reached the log, so that nothing was done. */
export function refusal(error: AnantaError): CommandResult {
  return { ok: false, code: error.code, message: error.message, facts: error.facts, index: 0 as LogIndex };
}

/** Returns the tenant of the first object. A change usually concerns the objects of one tenant. */
export const tenantOf = (command: Command & { readonly kind: "apply-objects" | "delete-objects" }): string =>
  command.objects[0]?.ref.tenant ?? "";

/** Returns the key by which the command's queue is fair: a tenant, a host, or one key for all other commands. */
export function fairnessKeyOf(command: Command): string {
  const queue = QUEUE_OF[command.kind];
  if (queue === "activate" && "tenant" in command) return command.tenant;
  if (queue === "health" && "hostId" in command) return String(command.hostId);
  if (queue === "register" && "name" in command) return command.name;
  return "manager";
}
