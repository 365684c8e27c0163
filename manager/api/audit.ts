/** Names of callers for the history of changes, and actions that are recorded there without a change of the state. */
import { hex } from "../../lib/core/hex.js";
import { identityPath } from "../../lib/core/identity.js";
import type { CallContext } from "../../lib/runtime/env.js";
import type { ReplicaView } from "../replica-view.js";
import { ACTOR_LEVEL, type RecordActionCommand } from "../state/commands/commands.js";

type Caller = Pick<CallContext, "identity" | "peer">;

/** Identity such as "operator/anna", or the address of a caller in plain text without its port. */
export const actorOf = ({ identity, peer }: Caller): string =>
  identity === null ? peer.replace(/:\d+$/, "").replace(/^\[(.*)\]$/, "$1") || "unknown" : identityPath(identity);

/**
 * True if another replica has passed the request on, and so records it. Any caller can set the flags that say so. A
 * replica is known by its certificate, or in plain text by its boot id.
 */
export function isFromReplica(
  { state, bootId: own }: Pick<ReplicaView, "state" | "bootId">,
  { identity }: Caller,
  { passedOnBy }: { readonly passedOnBy?: string | null },
): boolean {
  if (identity !== null) return identity.role === "manager";
  return passedOnBy !== own && state.replicas().some(({ bootId }) => bootId === passedOnBy);
}

/** Time limit in ms for the record of an action that is done already. */
const RECORD_MS = 2_000;

/**
 * Records an action after it was done. Without a record the action is valid nevertheless, and this replica's log has
 * it: an operator must be able to repair a cluster that commits nothing. The origin prevents a second record if the
 * leader changes before it has answered.
 */
export async function recordAction(
  replica: Pick<ReplicaView, "submit" | "state" | "env">,
  caller: Caller,
  done: Omit<RecordActionCommand, "kind">,
): Promise<void> {
  const actor = actorOf(caller);
  const { kind, tenant, name } = done.subject;
  const facts = { actor, action: done.action, kind, tenant, name };
  replica.env.log.info("an action of an operator", facts);
  if (replica.state.featureLevel < ACTOR_LEVEL) return;
  const origin = { session: hex(replica.env.entropy(16)), sequence: 1 };
  const result = await replica.submit({ origin, actor, command: { kind: "record-action", ...done } }, RECORD_MS);
  if (!result.ok) replica.env.log.warn("the action is not in the history", { ...facts, reason: result.message });
}
