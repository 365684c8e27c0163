/** Writes the command of a request to the log, within the caller's deadline. */
import type { LogIndex } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { CallContext } from "../../lib/runtime/env.js";
import type { ananta } from "../../proto/gen/wire.js";
import { checkOrigin } from "../projection/origin.js";
import type { ReplicaView } from "../replica-view.js";
import type { Command } from "../state/commands/commands.js";
import type { CommandResult, CommandValue } from "../state/commands/results.js";
import { actorOf } from "./audit.js";

/** Part of the caller's deadline in ms that is reserved for returning the answer. */
const ANSWER_RESERVE_MS = 200;

interface Committed<Kind extends CommandValue["kind"]> {
  readonly index: LogIndex;
  readonly value: CommandValue & { readonly kind: Kind };
}

/** Time in ms available for the request. */
export function budget(call: CallContext): number {
  return Math.max(1, call.deadlineMs - ANSWER_RESERVE_MS);
}

/** Commits a change by an operator, with the caller as its actor. `leftMs` returns what remains of the budget. */
export async function commit<Kind extends CommandValue["kind"]>(
  replica: ReplicaView,
  { origin }: { readonly origin?: ananta.v1.Origin.$Properties | null },
  call: CallContext,
  command: Command,
  expected: Kind,
): Promise<Committed<Kind> & { readonly leftMs: () => number }> {
  const { clock } = replica.env;
  const untilMs = clock.nowMs() + budget(call);
  const result = await replica.submit({ origin: checkOrigin(origin), command, actor: actorOf(call) }, budget(call));
  return { ...committed(result, expected), leftMs: () => Math.max(0, untilMs - clock.nowMs()) };
}

/** Unwraps a result, or throws. An unexpected kind is the stored answer to an earlier request with the same origin. */
export function committed<Kind extends CommandValue["kind"]>(result: CommandResult, expected: Kind): Committed<Kind> {
  throwIfRefused(result);
  if (result.ok && result.value.kind === expected)
    return { index: result.index, value: result.value as Committed<Kind>["value"] };
  throw new AnantaError(
    "INVALID_ARGUMENT",
    "origin: it belongs to an earlier request of another kind; count the sequence up for each request",
  );
}

export function throwIfRefused(result: CommandResult | null): void {
  if (result !== null && !result.ok) throw new AnantaError(result.code, result.message, result.facts);
}
