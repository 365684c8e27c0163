/** Passes the terms in a host's first hello after a restore to the leader (`stages/restored-terms.ts`). */
import type { PoolId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { PoolTerm } from "../../lib/dataplane/member-facts.js";
import type { ReplicaView } from "../replica-view.js";

/**
 * Call it before the host is registered, which ends the wait of its fenced pools. Rejects if a term may not have been
 * taken. The host then says hello again.
 */
export async function declareTerms(
  replica: ReplicaView,
  { name, terms }: { readonly name: string; readonly terms: readonly PoolTerm[] },
  deadlineMs: number,
): Promise<void> {
  const { state, config } = replica;
  // This replica may be behind a leader that would already register the host.
  if (state.clusterEpoch < config.clusterEpoch)
    throw new AnantaError("UNAVAILABLE", `this replica has not begun cluster epoch ${config.clusterEpoch} yet`);
  const hostId = state.hostByName(name)?.hostId;
  if (hostId === undefined || state.unsettledEpoch()?.missing.includes(hostId) !== true) return;
  const isAwaited = ({ poolId }: PoolTerm): boolean => state.restoredPool(poolId)?.missing.includes(hostId) === true;
  const forgotten = state.has("restoredTerms")
    ? state
        .activeMembers()
        .filter((active) => isAwaited(active) && !terms.some(({ poolId }) => poolId === active.poolId))
    : [];
  const declared = [...terms.filter(isAwaited), ...forgotten.flatMap(({ poolId }) => recreated(state, poolId, terms))];
  const results = await Promise.all(
    declared.map((term) =>
      replica.submit({ origin: null, command: { kind: "adopt-term", hostId, ...term } }, deadlineMs),
    ),
  );
  for (const result of results) if (!result.ok) throw new AnantaError(result.code, result.message, result.facts);
}

/**
 * Finds the term of a restored pool that the host no longer knows, because it was deleted and created again. Hosts know
 * no names of pools. So any later pool counts whose active member is in the restored one, if all of these agree.
 */
function recreated(
  state: ReplicaView["state"],
  poolId: PoolId,
  terms: readonly PoolTerm[],
): readonly (PoolTerm & { readonly recreatedAs: PoolId })[] {
  const members = state.restoredPool(poolId)?.hostOf;
  const [first, ...others] = terms.filter(
    (term) => term.poolId > poolId && state.restoredPool(term.poolId) === null && members?.has(term.dipId) === true,
  );
  if (first === undefined || others.some(({ dipId }) => dipId !== first.dipId)) return [];
  return [{ ...first, poolId, recreatedAs: first.poolId }];
}
