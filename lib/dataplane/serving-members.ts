/**
 * Selects the members of a pool that get new flows, and their weights, from which its Maglev table is built. The result
 * depends only on the pool's item, so it is the same on every MUX and agent.
 *
 *     enough primaries are up -> the primaries that are up
 *     else backups are up     -> the backups and the primaries that are up
 *     else fail open          -> every member that is not draining
 *     else                    -> none: new flows are dropped
 */
import { MEMBER_DOWN, MEMBER_UP, type MuxPoolItem, type MuxPoolMember } from "./mux-items.js";

export function servingMembers(pool: MuxPoolItem): readonly MuxPoolMember[] {
  const takesFlows = (member: MuxPoolMember): boolean => member.weight > 0 && (member.state ?? MEMBER_UP) === MEMBER_UP;
  const isPrimary = (member: MuxPoolMember): boolean => member.backup !== true;
  const up = pool.members.filter(takesFlows);
  const primariesUp = up.filter(isPrimary);
  const primaries = pool.members.filter(isPrimary).length;
  const hasEnough = primariesUp.length > 0 && primariesUp.length * 1_000 >= primaries * (pool.failoverPermille ?? 0);
  if (hasEnough) return primariesUp;
  if (up.length > 0) return up;
  if (pool.failOpen !== true) return [];
  // The health probes themselves may be at fault. Weight 0 and draining are the operator's choice, and still apply.
  return pool.members.filter(({ weight, state }) => weight > 0 && (state ?? MEMBER_UP) === MEMBER_DOWN);
}
