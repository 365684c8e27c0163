/**
 * Checks the terms (epoch and active member of a pool) that a host sends. After a restore, passes those in its first
 * hello to the leader (`stages/restored-terms.ts`).
 */
import type { DipId, PoolId } from "../../lib/core/brands.js";
import { AnantaError } from "../../lib/core/errors.js";
import type { ActiveTerm, PoolTerm } from "../../lib/dataplane/member-facts.js";
import type { ananta } from "../../proto/gen/wire.js";
import type { ReplicaView } from "../replica-view.js";
import { POOLS_MAX } from "../state/apply/limits.js";

/** Maximum number of epochs by which a host may be ahead of the state: a switch every second for half a year. */
const EPOCH_LEAD_MAX = 2 ** 24;
/** Highest epoch that a host may report. The field has 32 bits, and the upper half is kept for later switches. */
const EPOCH_MAX = 2 ** 31;
/** Maximum number of one host's declarations that are under way. The leader's queue holds 4,096 of all hosts. */
const DECLARATIONS_AT_ONCE = 256;

/** Decodes a host's terms. Throws INVALID_ARGUMENT if there are more than a site can have pools. */
export function poolTerms(terms: readonly ananta.v1.PoolTerm[], name: string): readonly PoolTerm[] {
  if (terms.length > POOLS_MAX)
    throw new AnantaError("INVALID_ARGUMENT", `${name}: ${terms.length} given; at most ${POOLS_MAX}`);
  return terms.map(({ poolId, epoch, dipId }) => ({ poolId: poolId as PoolId, epoch, dipId: dipId as DipId }));
}

/** False for an epoch that is too far ahead of the stored term to result from real switches. */
export const isPlausible = ({ epoch }: ActiveTerm, known: ActiveTerm | null): boolean =>
  epoch <= Math.min(EPOCH_MAX, (known?.epoch ?? 0) + EPOCH_LEAD_MAX);

/**
 * Commits a host's terms after a restore. Call it before the registration, which ends the wait of the host's fenced
 * pools. Rejects if a term may not have been committed; the host then repeats its hello.
 */
export async function declareTerms(
  replica: ReplicaView,
  { name, terms }: { readonly name: string; readonly terms: readonly PoolTerm[] },
  deadlineMs: number,
): Promise<void> {
  const { state, config, env } = replica;
  // This replica may be behind a leader that would already register the host.
  if (state.clusterEpoch < config.clusterEpoch)
    throw new AnantaError("UNAVAILABLE", `this replica has not begun cluster epoch ${config.clusterEpoch} yet`);
  const hostId = state.hostByName(name)?.hostId;
  if (hostId === undefined || state.unsettledEpoch()?.missing.includes(hostId) !== true) return;
  const awaited = terms.filter(({ poolId }) => state.restoredPool(poolId)?.missing.includes(hostId) === true);
  const declared = awaited.filter((term) => isPlausible(term, state.activeMember(term.poolId)));
  if (declared.length < awaited.length)
    env.log.warn("terms with implausible epochs are ignored", { host: name, terms: awaited.length - declared.length });
  for (let at = 0; at < declared.length; at += DECLARATIONS_AT_ONCE) {
    const results = await Promise.all(
      declared
        .slice(at, at + DECLARATIONS_AT_ONCE)
        .map((term) => replica.submit({ origin: null, command: { kind: "adopt-term", hostId, ...term } }, deadlineMs)),
    );
    for (const result of results) if (!result.ok) throw new AnantaError(result.code, result.message, result.facts);
  }
}
