/**
 * The rule that decides which members of a pool get new flows (docs/concepts/failover.md). It depends only on the
 * pool's item, so Managers and MUXes with the same facts build the same Maglev table.
 *
 * Each member has a *standing*, and only the best standing in the pool serves:
 *
 *     up                     the primaries; with the backups if too few primaries are up
 *     failing                \
 *     pending, unanswered     } only if the pool fails open
 *     closed                 /
 *     silent                 last resort, as its host may only be busy; if otherwise up, or if the pool fails open
 *
 * Within each standing, an *unrouted* member comes after the others: its host cannot answer the clients of some VIP. A
 * network that fails for all hosts thus excludes no member, and the pool's other VIPs stay served.
 *
 * A member with weight 0, a draining one, and one with `adminState: down` never serve. In a pool with one active
 * member, that member serves while it has the best standing. Of ranked backups, only the first serves.
 *
 * An agentless member has a row for each carrier DIP. These have their own standings, and count as one member.
 */
import type { DipId } from "../core/brands.js";
import type { BadVerdict } from "./member-facts.js";
import {
  MEMBER_DOWN,
  MEMBER_DRAINING,
  MEMBER_ENDED,
  MEMBER_UP,
  memberIdOf,
  type MemberState,
  type MuxPoolItem,
  type MuxPoolMember,
} from "./mux-items.js";

// Standings, best first. They are even, because an unrouted member gets its standing plus 1.
const UP = 0;
const FAILING_OPEN: Readonly<Record<BadVerdict, number>> = { failing: 2, pending: 4, unanswered: 4, closed: 6 };
const LAST_RESORT = 8;
const NEVER = 10;

/** True if the member has a `state` but no `MemberFacts`, as sent by Managers below `LEVEL_OF.memberFacts`. */
export const lacksFacts = ({ state, verdict, order, silent, unrouted, rank }: MuxPoolMember): boolean =>
  state !== undefined && (verdict ?? order ?? silent ?? unrouted ?? rank) === undefined;

function standingOf(member: MuxPoolMember, { failOpen }: MuxPoolItem): number {
  const { weight, state, verdict, order, silent, unrouted } = member;
  if (weight === 0 || (order !== undefined && order !== "up")) return NEVER;
  if (lacksFacts(member)) return state === MEMBER_DOWN && failOpen ? FAILING_OPEN.failing : NEVER;
  if (verdict !== undefined && !failOpen) return NEVER;
  const standing = silent ? LAST_RESORT : verdict === undefined ? UP : FAILING_OPEN[verdict];
  return unrouted ? standing + 1 : standing;
}

/** Members with the best standing in the pool. */
export function bestMembers(pool: MuxPoolItem): readonly MuxPoolMember[] {
  const best = pool.members.reduce((least, member) => Math.min(least, standingOf(member, pool)), NEVER);
  return best === NEVER ? [] : pool.members.filter((member) => standingOf(member, pool) === best);
}

/** Returns the number of distinct members. All carrier DIPs of an agentless member count as one. */
export const countOf = (rows: readonly MuxPoolMember[]): number => new Set(rows.map(memberIdOf)).size;

export function servingMembers(pool: MuxPoolItem): readonly MuxPoolMember[] {
  const { active, failoverPermille = 0 } = pool;
  const best = bestMembers(pool);
  if (active !== undefined) return active.waiting ? [] : best.filter((one) => memberIdOf(one) === active.dipId);
  const isPrimary = (member: MuxPoolMember): boolean => member.backup !== true;
  const primariesUp = best.filter((member) => isPrimary(member) && member.verdict === undefined && !lacksFacts(member));
  const primaries = failoverPermille === 0 ? 0 : countOf(pool.members.filter(isPrimary));
  if (primariesUp.length > 0 && (primaries === 0 || countOf(primariesUp) * 1_000 >= primaries * failoverPermille))
    return primariesUp;
  const firstRank = best.reduce((least, { rank = Infinity }) => Math.min(least, rank), Infinity);
  return best.filter(({ rank = firstRank }) => rank === firstRank);
}

/** Returns the unrouted members, if other members serve instead of them. */
export function passedOver(pool: MuxPoolItem): readonly MuxPoolMember[] {
  const all = pool.members.filter(({ unrouted }) => unrouted);
  return all.length > 0 && bestMembers(pool).some(({ unrouted }) => !unrouted) ? all : [];
}

/** True if members get new flows although none is up. */
export const failsOpen = (pool: MuxPoolItem): boolean =>
  servingMembers(pool).some((member) => member.verdict !== undefined || lacksFacts(member));

/**
 * Returns the member that takes over from the active one, or null if nothing changes. The active member stays for as
 * long as it can serve, and while its first health check is pending. The first election waits for pending health
 * checks, too, so that it does not depend on which host reports first.
 */
export function successorIn(pool: MuxPoolItem): DipId | null {
  const { active, members } = pool;
  const best = bestMembers(pool);
  const isActive = (member: MuxPoolMember): boolean => memberIdOf(member) === active?.dipId;
  if (active === undefined || best.length === 0 || best.some(isActive)) return null;
  const first = best.reduce((a, b) => (b.rank! < a.rank! ? b : a)); // members of such a pool have a rank
  const isAwaited = (member: MuxPoolMember): boolean =>
    member.verdict === "pending" && member.weight > 0 && member.order === undefined && member.silent === undefined;
  const awaited = members.filter(isAwaited);
  if (awaited.some(isActive)) return null;
  if (active.epoch === 0 && awaited.some(({ rank }) => rank! <= first.rank!)) return null;
  return memberIdOf(first);
}

/** Returns the pool with the state of each member, which says what happens to its open flows. */
export function withStates(pool: MuxPoolItem): MuxPoolItem {
  const lastResort = new Set(pool.members.some(({ silent }) => silent) ? servingMembers(pool) : []);
  const unrouted = new Set(passedOver(pool));
  const stateOf = (member: MuxPoolMember): MemberState => {
    const { verdict, order, silent } = member;
    if (order === "drained" || (pool.active !== undefined && pool.active.dipId !== memberIdOf(member)))
      return MEMBER_ENDED;
    if (order === "down" || verdict !== undefined || (silent && !lastResort.has(member))) return MEMBER_DOWN;
    if (unrouted.has(member)) return MEMBER_DOWN;
    return order === "drain" ? MEMBER_DRAINING : MEMBER_UP;
  };
  const members = pool.members.map((member): MuxPoolMember => {
    const state = lacksFacts(member) ? member.state : stateOf(member);
    if (state === (member.state ?? MEMBER_UP)) return member;
    const { state: _, ...facts } = member;
    return state ? { ...facts, state } : facts;
  });
  return { ...pool, members };
}
