/**
 * Health of a VIP of this site, for global endpoints and for `GET /health`. It is read from the replicated state, so it
 * is the same on every replica.
 */
import type { PoolId } from "../../lib/core/brands.js";
import { MEMBER_UP, type MuxPoolItem, type MuxPoolMember } from "../../lib/dataplane/mux-items.js";
import { countOf } from "../../lib/dataplane/serving-members.js";
import type { StateMachine } from "../state/state-machine.js";
import type { VipObject } from "../state/objects.js";
import { reachOf } from "../state/addresses/reach.js";

/** Number of members that a pool needs to serve. */
const MEMBERS_NEEDED = 1;
/** Maximum number of changes that are shown of a pool. */
const CHANGES_MAX = 5;

export interface VipHealth {
  /** Null: the VIP serves. */
  readonly failure: string | null;
  /** Pools of its rules, in order of name. */
  readonly pools: readonly PoolHealth[];
}

export interface PoolHealth {
  readonly name: string;
  /** Members that take new flows. */
  readonly up: number;
  readonly needed: number;
  readonly members: number;
  /** Last change of each member, the newest first. After a start from a snapshot, only "down" changes are known. */
  readonly lastChanges: readonly MemberChange[];
}

export interface MemberChange {
  readonly change: "up" | "down";
  readonly reason: string;
  /** Cluster time in ms. */
  readonly sinceMs: number;
}

type Facts = Pick<
  StateMachine,
  "memberHealth" | "memberUpSinceMs" | "muxItemsOf" | "muxes" | "placed" | "misfit" | "withdrawal"
>;

export function vipHealth(vip: VipObject, state: Facts): VipHealth {
  const { tenant } = vip.ref;
  const names = [...new Set((vip.active ?? vip.spec).rules.map(({ pool }) => pool))].sort();
  const pools = names.map((name): PoolHealth => {
    const items = state.muxItemsOf({ kind: "BackendPool", tenant, name }, "health");
    const pool = items.find((item): item is MuxPoolItem => item.kind === "pool");
    const members = pool?.members ?? [];
    const lastChanges = members
      .flatMap((member) => (pool === undefined ? [] : lastChange(pool.poolId, member, state)))
      .sort((a, b) => b.sinceMs - a.sinceMs)
      .slice(0, CHANGES_MAX);
    const up = countOf(members.filter(takesFlows));
    return { name, up, needed: MEMBERS_NEEDED, members: countOf(members), lastChanges };
  });
  return { failure: failureOf(vip, state, pools), pools };
}

function lastChange(pool: PoolId, { dipId }: MuxPoolMember, state: Facts): readonly MemberChange[] {
  const down = state.memberHealth(pool, dipId);
  if (down !== null) return [{ change: "down", reason: down.reason, sinceMs: down.sinceMs }];
  const sinceMs = state.memberUpSinceMs(pool, dipId);
  return sinceMs === null ? [] : [{ change: "up", reason: "its health checks pass", sinceMs }];
}

const takesFlows = ({ weight, state }: MuxPoolMember): boolean => weight > 0 && (state ?? MEMBER_UP) === MEMBER_UP;

function failureOf(vip: VipObject, state: Facts, pools: readonly PoolHealth[]): string | null {
  if (vip.deleting) return "the VIP is being deleted";
  if (vip.spec.adminState === "down") return "adminState of the VIP is down";
  const withdrawal = state.withdrawal(vip.vipId);
  if (withdrawal !== null) return `the VIP is withdrawn: ${withdrawal.reason}`;
  const live = state.muxes().filter((mux) => mux.state === "live");
  if (live.length === 0) return "no MUX is live";
  if (live.every((mux) => mux.drain !== undefined)) return "every live MUX is drained";
  const { problem, isUnsure } = reachOf(vip, state);
  // An unsure problem is ignored: only client traffic can disprove it, and none would come once DNS drops the VIP.
  if (problem !== null && !isUnsure) return problem;
  const down = pools.find(({ up, needed }) => up < needed);
  return down === undefined ? null : `pool ${down.name} has ${down.up} of ${down.members} members up`;
}
