/** Rows of host views about a pool's current and former Maglev tables: pure functions of stored objects. */
import type { DipId } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { groupBy } from "../../../lib/core/group-by.js";
import { given } from "../../../lib/core/present.js";
import type { HostItem, HostRuleItem } from "../../../lib/dataplane/host-items.js";
import { type Dispatch, MEMBER_DOWN } from "../../../lib/dataplane/mux-items.js";
import { servingMembers } from "../../../lib/dataplane/serving-members.js";
import { isRange, portsWithout } from "../../../lib/core/rule-ports.js";
import { protocolsOf, rulesByHash, type VipRule } from "../../../lib/objects/vip.js";
import { PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { type DipRecord, withPortDips } from "../dip-table.js";
import { connectionShares } from "./carrier-rows.js";
import { DISTRIBUTIONS, type ItemSources } from "./item-sources.js";
import { dispatchOf, poolItem, specInUse } from "./pool-items.js";
import type { MemberTable, TableReadings } from "../table-history.js";
import { hasAgentless, memberOf } from "../pool-members.js";
import { byNumber } from "../order.js";
import type { BackendPoolSpec } from "../../../lib/objects/backend-pool.js";
import type { PoolObject, VipObject } from "../objects.js";

/** Returns the serving members by the pool's pending spec and by its active one. Agents need both before MUXes do. */
export function servingSets(sources: ItemSources, pool: PoolObject): readonly MemberTable[] {
  const setOf = (spec: BackendPoolSpec): MemberTable => {
    const item = poolItem(sources, pool, spec);
    const members = servingMembers(item).map(({ dipId, weight, memberId }) =>
      memberId === undefined ? { dipId, weight } : { dipId, weight, memberId },
    );
    return { capacity: item.maxMembers, members };
  };
  const next = pool.deleting || pool.spec === pool.active ? [] : [setOf(pool.spec)];
  return pool.active === null ? next : [...next, setOf(pool.active)];
}

/**
 * DIPs whose hosts get the rows of `tableItems`. A change of health can give Maglev slots to any member, and MUXes do
 * not wait for its host. Without these rows, that host would let its backend reset other members' connections.
 */
export function tableReaders(
  sources: ItemSources & { readonly tables: TableReadings },
  pool: PoolObject,
): readonly DipId[] {
  const isAhead = sources.featureLevel >= LEVEL_OF.tablesAhead;
  const specs = isAhead ? new Set([pool.spec, pool.active ?? pool.spec]) : [];
  const members = [...specs].flatMap((spec) => poolItem(sources, pool, spec).members.map(({ dipId }) => dipId));
  return [...sources.tables.owners(pool.poolId), ...members];
}

/**
 * Rows for the hosts of `tableReaders`, the same for all. Hosts need them to pass on segments of TCP rules. Where
 * members share a locator or clients are sticky, they need them for both protocols. Empty without such a rule, and in a
 * pool with one active member, whose flows never belong to another.
 */
export function tableItems(
  sources: ItemSources & { readonly tables: TableReadings },
  pool: PoolObject,
): readonly HostItem[] {
  const { objects, dips, tables } = sources;
  const { poolId } = pool;
  const spec = specInUse(pool);
  if (spec.singleActive !== undefined) return [];
  const isShared = hasAgentless(pool) || sharesLocator(sources, pool);
  const dispatch = dispatchOf(sources, spec);
  const needsUdp = isShared || Boolean(spec.affinitySeconds);
  const items: HostItem[] = objects
    .usersOf(poolId)
    .flatMap((vip) => [...ruleItems(vip, pool, false, dispatch), ...(needsUdp ? ruleItems(vip, pool, true) : [])]);
  if (items.length === 0) return [];
  for (const { revision, capacity, members } of tables.tablesOf(poolId))
    items.push({ kind: "table", poolId, revision, maxMembers: capacity, members });
  // With `tcpOnDown: reset`, the flows of a member that is down are reset, so hosts need not forward segments to it.
  const skipsDown = sources.featureLevel >= LEVEL_OF.memberFacts && spec.tcpOnDown === "reset" && !isShared;
  const down = isShared || skipsDown ? downMembers(sources, pool) : null;
  const carriers = groupBy(
    hasAgentless(pool) ? poolItem(sources, pool, spec).members : [],
    ({ memberId, weight }) => weight > 0 && memberId,
  );
  for (const dipId of inOrder(tables.owners(poolId))) {
    const dip = dips.must(dipId);
    const { locator } = dip;
    if (locator === null || (skipsDown && down?.has(dipId) === true)) continue;
    const limit = memberOf(pool, spec, dip)?.maxConnections || undefined;
    // A carrier with no share of the limit gets 1, as absent means unlimited. Only outdated MUXes send it SYNs.
    const maxConnections =
      limit && dip.member ? connectionShares(carriers.get(dip.member.dipId) ?? [], limit).get(dipId) || 1 : limit;
    items.push({
      kind: "owner",
      poolId,
      dipId,
      locator,
      ...given({ down: down?.has(dipId) || undefined, maxConnections }),
    });
  }
  return items;
}

/** True if a slot's owner shares its locator with another owner, a member, or a former member that drains. */
function sharesLocator(
  { dips, tables, drains }: ItemSources & { readonly tables: TableReadings },
  { poolId }: PoolObject,
): boolean {
  const owners = new Set(tables.owners(poolId));
  const isInPool = ({ dipId, pools }: DipRecord): boolean =>
    owners.has(dipId) || pools.has(poolId) || drains.get(poolId, dipId) !== null;
  return [...owners].some((dipId) => {
    const { locator, member } = dips.must(dipId);
    const isOther = (other: DipRecord): boolean => other.dipId !== dipId && isInPool(other);
    const hasOther = (one: DipRecord): boolean => (one.portDips ? withPortDips(one).some(isOther) : isOther(one));
    return locator !== null && (member !== undefined || dips.allAtLocator(locator).some(hasOther));
  });
}

/** Members that are down and do not serve. MUXes move their UDP flows to other members. */
function downMembers(sources: ItemSources, pool: PoolObject): ReadonlySet<DipId> {
  const item = poolItem(sources, pool, specInUse(pool));
  const serving = new Set(servingMembers(item));
  return new Set(item.members.flatMap((one) => (one.state === MEMBER_DOWN && !serving.has(one) ? one.dipId : [])));
}

/**
 * TCP or UDP rules of the VIP that lead to the pool. A rule for all protocols counts as TCP. If the versions of the VIP
 * differ, the one that MUXes use counts.
 */
function ruleItems(vip: VipObject, pool: PoolObject, isUdp: boolean, dispatch?: Dispatch): readonly HostRuleItem[] {
  const { vipId, active, spec, deleting } = vip;
  const { poolId, ref } = pool;
  const sticky = given({ affinitySeconds: specInUse(pool).affinitySeconds || undefined });
  const isWanted = ({ protocol }: VipRule): boolean =>
    isUdp ? protocolsOf(protocol).includes(PROTOCOL_UDP) : protocol !== "udp";
  const itemsOf = (rules: readonly VipRule[], taken: readonly VipRule[]): readonly HostRuleItem[] => {
    const byHash = rulesByHash(rules);
    const own = rules.filter((rule) => rule.pool === ref.name && isWanted(rule));
    return own.flatMap((rule) =>
      portsWithout(rule, taken).map((part): HostRuleItem => ({
        kind: "rule",
        poolId,
        vipId,
        vip: spec.address,
        ...(isRange(part) ? part : { port: part.port }),
        ...(rule.distribution === "fiveTuple" ? {} : { distribution: DISTRIBUTIONS[rule.distribution], ...sticky }),
        ...(isUdp ? { udp: true } : {}),
        ...(dispatch && rule.port !== 0 && !byHash.has(rule) ? { dispatch } : {}),
      })),
    );
  };
  const inUse = active?.rules ?? [];
  return [...itemsOf(inUse, []), ...(deleting || spec === active ? [] : itemsOf(spec.rules, inUse.filter(isWanted)))];
}

const inOrder = (dips: Iterable<DipId>): readonly DipId[] => [...dips].sort(byNumber);
