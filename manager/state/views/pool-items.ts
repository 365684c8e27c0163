/** Derives the row of a pool in the MUX view: the facts from which `servingMembers` selects the members. */
import { familyOf } from "../../../lib/core/address.js";
import { ALL_ADDRESSES } from "../../../lib/core/prefix.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { LEASE_MS } from "../../../lib/core/lease-time.js";
import type { DipId } from "../../../lib/core/brands.js";
import { given } from "../../../lib/core/present.js";
import type { BadVerdict, MemberOrder } from "../../../lib/dataplane/member-facts.js";
import {
  type ActiveMember,
  type Dispatch,
  MEMBER_DOWN,
  MEMBER_DRAINING,
  MEMBER_ENDED,
  type MuxItem,
  type MuxPoolItem,
  type MuxPoolMember,
} from "../../../lib/dataplane/mux-items.js";
import { servingMembers, withStates } from "../../../lib/dataplane/serving-members.js";
import type { BackendPoolSpec, PoolMember } from "../../../lib/objects/backend-pool.js";
import { carriersOf, type DipRecord, placesOf } from "../dip-table.js";
import type { Host } from "../hosts-and-muxes.js";
import type { PoolObject } from "../objects.js";
import { capacityWith } from "../pool-capacity.js";
import { isMeant, memberDips, memberOf } from "../pool-members.js";
import { carriedRows } from "./carrier-rows.js";
import type { ItemSources } from "./item-sources.js";
import { isHealthChecked } from "./health-check-items.js";

/** The version that MUXes use, or will use first. */
export const specInUse = ({ active, spec }: PoolObject): BackendPoolSpec => active ?? spec;

/** "in-force": as MUXes use it. "health": members of silent hosts are out, even if they are the last resort. */
export type PoolView = "in-force" | "health";

/** Row of a pool; none before its first activation. */
export function poolItems(sources: ItemSources, pool: PoolObject, view: PoolView = "in-force"): readonly MuxItem[] {
  if (pool.active === null) return [];
  if (view === "in-force") return [poolItem(sources, pool, pool.active)];
  const item = factsOf(sources, pool, pool.active);
  const members = item.members.map((member) => (member.silent ? { ...member, weight: 0 } : member));
  return [withResult(sources, { ...item, members })];
}

/** Row for one version of the pool. */
export const poolItem = (sources: ItemSources, pool: PoolObject, spec: BackendPoolSpec): MuxPoolItem =>
  withResult(sources, factsOf(sources, pool, spec));

const withResult = (sources: ItemSources, item: MuxPoolItem): MuxPoolItem =>
  sources.featureLevel >= LEVEL_OF.memberFacts ? withStates(item) : withoutFacts(sources, item);

/** The active member as MUXes and hosts know it; undefined: the version has none. */
export function activeOf({ actives }: ItemSources, pool: PoolObject, spec: BackendPoolSpec): ActiveMember | undefined {
  if (spec.singleActive === undefined) return undefined;
  const { epoch = 0, dipId = 0 as DipId, handover } = actives.get(pool.poolId) ?? {};
  return { epoch, dipId, ...(handover && { waiting: true }), ...(spec.singleActive === "fenced" && { fenced: true }) };
}

/** Time in ms of the leases that a fenced pool grants. */
export const leaseMsOf = ({ leaseSeconds }: BackendPoolSpec): number =>
  leaseSeconds === undefined ? LEASE_MS : leaseSeconds * 1_000;

/** Returns how TCP connections find their member; undefined: by the hash alone. */
export function dispatchOf({ featureLevel }: ItemSources, spec: BackendPoolSpec): Dispatch | undefined {
  if (featureLevel < LEVEL_OF.dispatch || spec.singleActive !== undefined) return undefined;
  const dispatch: Dispatch = given({
    redispatch: spec.redispatch !== false || undefined,
    leastConnections: spec.balance === "leastConnections" || undefined,
    slowStartSeconds: spec.slowStartSeconds || undefined,
  });
  const isUsed = Object.keys(dispatch).length > 0 || spec.members.some(({ maxConnections = 0 }) => maxConnections > 0);
  return isUsed ? dispatch : undefined;
}

/** Result of the member's health check, unless it passes. A member without a port to check is never pending. */
export function verdictOn(sources: ItemSources, pool: PoolObject, dip: DipRecord): BadVerdict | undefined {
  const down = sources.health.get(pool.poolId, dip.dipId);
  if (down?.verdict !== "pending") return down === null ? undefined : (down.verdict ?? "failing");
  const isLeaving = pool.deleting || memberOf(pool, pool.spec, dip) === undefined;
  return isLeaving || isHealthChecked(sources, pool, dip) ? "pending" : undefined;
}

/** Returns a network with clients of the pool to which the host has no route; null: there is none. */
export function missingRoute(sources: ItemSources, { poolId, ref }: PoolObject, { unrouted }: Host): string | null {
  if (unrouted === undefined || sources.featureLevel < LEVEL_OF.unroutedMembers) return null;
  for (const { vipId, active } of sources.objects.usersOf(poolId)) {
    if (active?.adminState !== "up" || !active.rules.some(({ pool }) => pool === ref.name)) continue;
    const subnets = sources.placements.of(vipId)?.subnets.map(({ subnet }) => subnet) ?? [];
    const outside = active.scope === "internal" ? [] : [ALL_ADDRESSES[familyOf(active.address)]];
    const missing = [...subnets, ...outside].find((each) => unrouted.includes(each));
    if (missing !== undefined) return missing;
  }
  return null;
}

/**
 * The row without the states of its members. Members without a host are left out, because no packet could reach them.
 * Former members that drain are included without weight, as backups, so that they do not count as primaries.
 */
function factsOf(sources: ItemSources, pool: PoolObject, spec: BackendPoolSpec): MuxPoolItem {
  const { dips, hosts, drains } = sources;
  const { poolId } = pool;
  const active = activeOf(sources, pool, spec);
  const members: MuxPoolMember[] = [];
  const records = memberDips(dips, pool, spec);
  /** Row of `dip`, which must have a host and belong to `spec.members[at]`. */
  const rowOf = (dip: DipRecord, at: number): MuxPoolMember => {
    const member = spec.members[at]!;
    const { weight, role, adminState } = member;
    const { dipId } = dip;
    const memberId = dip.member?.dipId;
    const host = hosts.must(dip.hostId!);
    const verdict = adminState === "none" && spec.probe !== null ? verdictOn(sources, pool, dip) : undefined;
    const order = orderOf(
      member,
      weight === 0 ? drains.get(poolId, memberId ?? dipId) : null,
      host.drain !== undefined,
    );
    const backup = role === "backup" || undefined;
    const silent = host.isExpired || undefined;
    const hasRank = active !== undefined || (backup && spec.backups === "first");
    const rank = hasRank ? at + 1 + (backup ? spec.members.length : 0) : undefined;
    const unrouted = (adminState !== "up" && missingRoute(sources, pool, host) !== null) || undefined;
    const isPlain = (verdict ?? order ?? backup ?? silent ?? unrouted ?? rank ?? memberId) === undefined;
    return isPlain
      ? { dipId, weight }
      : { dipId, weight, ...given({ backup, verdict, order, silent, unrouted, rank, memberId }) };
  };
  for (const [at, member] of spec.members.entries()) {
    const dip = records[at]!; // `records` has one item per member
    const own = dip.hostId !== null && isMeant(member, dip) ? rowOf(dip, at) : null;
    if (member.agentless === true) {
      const rows = (are: boolean) =>
        carriersOf(dip).flatMap((one) => (isChosen(sources, pool, spec, one) === are ? rowOf(one, at) : []));
      members.push(...carriedRows(own, { chosen: rows(true), former: rows(false) }, member.maxConnections ?? 0));
    } else if (own !== null) members.push(own);
  }
  for (const { dipId, isOver } of drains.leftOf(poolId)) {
    const dip = dips.must(dipId);
    if (memberOf(pool, spec, dip) !== undefined) continue;
    for (const one of placesOf(dip)) {
      const facts = given({
        verdict: verdictOn(sources, pool, one) ?? verdictOn(sources, pool, dip),
        memberId: one.member?.dipId,
      });
      members.push({ dipId: one.dipId, weight: 0, backup: true, order: isOver ? "drained" : "drain", ...facts });
    }
  }
  members.sort((a, b) => a.dipId - b.dipId); // a Maglev table is a function of the set of members
  const affinitySeconds = spec.singleActive ? undefined : spec.affinitySeconds || undefined;
  return {
    kind: "pool",
    poolId,
    maxMembers: capacityWith(pool, spec),
    members,
    ...(spec.failoverPercent === 0 ? {} : { failoverPermille: spec.failoverPercent * 10 }),
    ...(spec.allDown === "failOpen" ? { failOpen: true } : {}),
    ...(spec.allDown === "reject" ? { rejects: true } : {}),
    ...(spec.tcpOnDown === "reset" ? { resetOnProbeDown: true } : {}),
    ...given({ active, dispatch: dispatchOf(sources, spec), affinitySeconds }),
  };
}

/** True if this version of the pool chooses the carrier DIP. `dip.pools` alone would cover both versions. */
export const isChosen = (
  { hosts }: ItemSources,
  { poolId }: PoolObject,
  { carriers }: BackendPoolSpec,
  dip: DipRecord,
): boolean => dip.pools.has(poolId) && (!carriers?.length || carriers.includes(hosts.must(dip.hostId!).name));

function orderOf(
  { adminState }: PoolMember,
  drain: { readonly isOver: boolean } | null,
  isHostDrained: boolean,
): MemberOrder | undefined {
  if (drain?.isOver === true) return "drained";
  if (adminState === "down") return "down";
  if (drain !== null || isHostDrained) return "drain";
  return adminState === "up" ? "up" : undefined;
}

/**
 * Converts a pool's row for levels below `LEVEL_OF.memberFacts`, where members have only a `state`. Snapshots depend on
 * this logic, so it must never change. From `LEVEL_OF.lastResort` on, silence is ignored if no member would serve.
 */
function withoutFacts({ featureLevel }: ItemSources, item: MuxPoolItem): MuxPoolItem {
  // With `failOpen`, members that are down get flows when none is up. Those of a silent host must not, so they drain.
  const isSilentDown = featureLevel >= LEVEL_OF.silentHosts && item.failOpen === undefined;
  const rowIf = (heedsSilence: boolean): MuxPoolItem => ({
    ...item,
    members: item.members.map(({ verdict, order, silent, ...member }): MuxPoolMember => {
      const isSilent = heedsSilence && silent === true;
      if (order === "drained") return { ...member, state: MEMBER_ENDED };
      if (order === "down" || verdict || (isSilent && isSilentDown)) return { ...member, state: MEMBER_DOWN };
      return order === "drain" || isSilent ? { ...member, state: MEMBER_DRAINING } : member;
    }),
  });
  const row = rowIf(true);
  if (featureLevel < LEVEL_OF.lastResort || servingMembers(row).length > 0) return row;
  const lastResort = rowIf(false);
  return servingMembers(lastResort).length > 0 ? lastResort : row;
}
