/** Each pool member's share of new connections, from its weight and the Managers' `serving` flag. */
import type { ananta } from "../../proto/gen/wire.js";
import { memberName } from "../../lib/objects/member-names.js";

export interface MemberShare {
  /** Address of the member, with its port if another member has the same address. */
  readonly dip: string;
  /** As in `MemberStatus` in `proto/ananta/v1/operator.proto`, or "standby". */
  readonly health: string;
  readonly reason: string;
  /** Percentage of the pool's new connections. */
  readonly share: number;
}

/** Returns the members in the order of the pool. */
export function memberShares({ backendPool, status }: ananta.v1.Object): readonly MemberShare[] {
  const statusOf = new Map((status?.members ?? []).map((member) => [memberName(member), member]));
  const members = (backendPool?.members ?? []).map(({ weight, ...member }) => {
    const dip = statusOf.has(memberName(member)) ? memberName(member) : member.dip;
    const { health = "unknown", reason = "", serving, standby } = statusOf.get(dip) ?? {};
    const serves = serving ?? health === "up"; // older Managers do not report `serving`
    return { dip, health: standby ? "standby" : health, reason, weight: serves ? (weight ?? 100) : 0 };
  });
  const total = members.reduce((sum, { weight }) => sum + weight, 0);
  return members.map(({ weight, ...member }) => ({
    ...member,
    share: weight === 0 ? 0 : Math.round((weight / total) * 1_000) / 10,
  }));
}
