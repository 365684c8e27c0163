/** Part of the new connections that each member of a pool gets, by the rule that MUXes use. */
import type { DipId, PoolId } from "../../lib/core/brands.js";
import { MEMBER_DOWN, MEMBER_DRAINING, type MuxPoolMember } from "../../lib/dataplane/mux-items.js";
import { servingMembers } from "../../lib/dataplane/serving-members.js";
import type { ananta } from "../../proto/gen/wire.js";

export interface MemberFacts {
  readonly dip: string;
  /** As in `MemberStatus` in `proto/ananta/v1/operator.proto`. */
  readonly health: string;
  readonly reason: string;
  /** Percentage of the pool's new connections. */
  readonly share: number;
}

/** Returns the members in the order of the pool. */
export function memberShares({ backendPool, status }: ananta.v1.Object): readonly MemberFacts[] {
  const statusOf = new Map((status?.members ?? []).map((member) => [member.dip, member]));
  const members = (backendPool?.members ?? []).map(({ dip, weight, role }, at) => {
    const { health = "unknown", reason = "" } = statusOf.get(dip) ?? {};
    const item: MuxPoolMember = {
      dipId: at as DipId, // place in the pool
      weight: health === "no-host" ? 0 : (weight ?? 100),
      ...(health === "up" ? {} : { state: health === "down" ? MEMBER_DOWN : MEMBER_DRAINING }),
      ...(role === "backup" ? { backup: true } : {}),
    };
    return { dip, health, reason, item };
  });
  const serving = servingMembers({
    kind: "pool",
    poolId: 0 as PoolId,
    maxMembers: members.length,
    members: members.map(({ item }) => item),
    failoverPermille: (backendPool?.failoverPercent ?? 0) * 10,
    ...((backendPool?.allDown || "failOpen") === "failOpen" ? { failOpen: true } : {}),
  });
  const total = serving.reduce((sum, { weight }) => sum + weight, 0);
  return members.map(({ item, ...member }) => ({
    ...member,
    share: serving.includes(item) ? Math.round((item.weight / total) * 1_000) / 10 : 0,
  }));
}
