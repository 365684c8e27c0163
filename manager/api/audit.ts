/** Names of callers for the history of changes, and actions that are recorded there without a change of the state. */
import { hex } from "../../lib/core/hex.js";
import { identityPath } from "../../lib/core/identity.js";
import type { CallContext } from "../../lib/runtime/env.js";
import type { ReplicaView } from "../replica-view.js";
import type { CommandOf } from "../state/commands/commands.js";

type Caller = Pick<CallContext, "identity" | "peer">;

/** Identity such as "operator/anna", or the address of a caller in plain text without its port. */
export const actorOf = ({ identity, peer }: Caller): string =>
  identity === null ? peer.replace(/:\d+$/, "").replace(/^\[(.*)\]$/, "$1") || "unknown" : identityPath(identity);

/** Time limit in ms for the record of an action that is done already. */
const RECORD_MS = 2_000;
/** Pause in ms after the leader had no room for a record. */
const RETRY_MS = 100;
/** Time in ms after which such a record is given up, so that waiting records cannot pile up without bound. */
const GIVE_UP_MS = 30_000;

/**
 * Records an action after it was done. Without a record the action is valid nevertheless, and this replica's log has
 * it: an operator must be able to repair a cluster that commits nothing. The origin prevents a second record if the
 * leader changes before it has answered.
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
  // A full queue empties. If the record were given up at once, a burst of actions would hide one of them.
  while (!result.ok && result.code === "STAGE_OVERLOADED" && clock.nowMs() < untilMs) {
    await new Promise<void>((resolve) => void clock.setTimer(RETRY_MS, resolve));
    result = await submit();
  }
  if (!result.ok) replica.env.log.warn("the action is not in the history", { ...facts, reason: result.message });
}
