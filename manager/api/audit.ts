/** Audit log: names the actor of a call, and records actions that do not change the replicated state. */
import { hex } from "../../lib/core/hex.js";
import { identityPath } from "../../lib/core/identity.js";
import { type CallContext, sleep } from "../../lib/runtime/env.js";
import type { ReplicaView } from "../replica-view.js";
import type { CommandOf } from "../state/commands/commands.js";

type Caller = Pick<CallContext, "identity" | "peer">;

/** Identity such as "operator/anna", or the address of a caller in plain text without its port. */
export const actorOf = ({ identity, peer }: Caller): string =>
  identity === null ? peer.replace(/:\d+$/, "").replace(/^\[(.*)\]$/, "$1") || "unknown" : identityPath(identity);

/** Deadline in ms of one attempt to commit an audit record. */
const RECORD_MS = 2_000;
/** Delay in ms before a retry when the leader's queue was full. */
const RETRY_MS = 100;
/** Time in ms after which these retries stop, so that waiting records cannot pile up without bound. */
const GIVE_UP_MS = 30_000;

/**
 * Records an action after it was done. If that fails, the action stays valid and appears only in this process's log: an
 * operator must be able to repair a cluster that commits nothing. The origin prevents a second record if the leader
 * changes before it has answered.
 */
export async function recordAction(
  replica: Pick<ReplicaView, "submit" | "state" | "env">,
  caller: Caller,
  done: Omit<CommandOf<"record-action">, "kind">,
): Promise<void> {
  const actor = actorOf(caller);
  const { kind, tenant, name } = done.subject;
  const facts = { actor, action: done.action, kind, tenant, name };
  replica.env.log.info("an action of an operator", facts);
  if (!replica.state.has("actors")) return;
  const origin = { session: hex(replica.env.entropy(16)), sequence: 1 };
  const submit = () => replica.submit({ origin, actor, command: { kind: "record-action", ...done } }, RECORD_MS);
  const { clock } = replica.env;
  const untilMs = clock.nowMs() + GIVE_UP_MS;
  let result = await submit();
  // Retry while the queue is full. Otherwise a burst of actions could keep one of them out of the audit log.
  while (!result.ok && result.code === "STAGE_OVERLOADED" && clock.nowMs() < untilMs) {
    await sleep(clock, RETRY_MS);
    result = await submit();
  }
  if (!result.ok) replica.env.log.warn("the action is not in the history", { ...facts, reason: result.message });
}
