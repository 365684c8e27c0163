/** Context and results of the commands in this folder. */
import type { LogIndex } from "../../../lib/core/brands.js";
import type { ErrorCode, ErrorFacts } from "../../../lib/core/errors.js";
import type { CommandResult, CommandValue } from "../commands/results.js";
import type { State } from "../state.js";

export interface ApplyContext {
  readonly state: State;
  /** Index of the entry being applied. */
  readonly index: LogIndex;
  /** Cluster time of the entry. */
  readonly nowMs: number;
  /** Wall clock of the leader in ms since 1970. For display only: no decision depends on it. */
  readonly wallMs: number;
}

export type Refusal = CommandResult & { readonly ok: false };

export const succeed = (context: ApplyContext, value: CommandValue): CommandResult => ({
  ok: true,
  value,
  index: context.index,
});

export const nothing = (context: ApplyContext): CommandResult => succeed(context, { kind: "none" });

export const refuse = (context: ApplyContext, code: ErrorCode, message: string, facts: ErrorFacts = {}): Refusal => ({
  ok: false,
  code,
  message,
  facts,
  index: context.index,
});
