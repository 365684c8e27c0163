/** Rows of host views about a pool's current and former Maglev tables: pure functions of stored objects. */
import type { DipId } from "../../../lib/core/brands.js";
import type { HostItem, HostRuleItem } from "../../../lib/dataplane/host-items.js";
import { servingMembers } from "../../../lib/dataplane/serving-members.js";
import { DISTRIBUTIONS, type ItemSources, poolItem } from "./item-sources.js";
import type { MemberTable, TableReadings } from "../table-history.js";
import { byNumber } from "../order.js";
import type { BackendPoolSpec } from "../../../lib/objects/backend-pool.js";
import type { PoolObject, VipObject } from "../objects.js";

/**
 * Sets that MUXes will use after the next activation, and those they use now. Agents must know both before MUXes do.
 */
export function servingSets(sources: ItemSources, pool: PoolObject): readonly MemberTable[] {
  const setOf = (spec: BackendPoolSpec): MemberTable => {
    const item = poolItem(sources, pool, spec);
    return { capacity: item.maxMembers, members: servingMembers(item).map(({ dipId, weight }) => ({ dipId, weight })) };
  };
  const next = pool.deleting || pool.spec === pool.active ? [] : [setOf(pool.spec)];
  return pool.active === null ? next : [...next, setOf(pool.active)];
}

/**
 * Rows for each host that runs an owner, the same for all. Empty while no TCP rule leads to the pool, because then no
 * packets are passed on.
 */
export function tableItems(
  sources: ItemSources & { readonly tables: TableReadings },
  pool: PoolObject,
): readonly HostItem[] {
  const { objects, dips, tables } = sources;
  const { poolId } = pool;
  const rules = objects.usersOf(poolId).flatMap((vip) => ruleItems(vip, pool));
  if (rules.length === 0) return [];
  const items: HostItem[] = [...rules];
  for (const { revision, capacity, members } of tables.tablesOf(poolId))
    items.push({ kind: "table", poolId, revision, maxMembers: capacity, members });
  for (const dipId of inOrder(tables.owners(poolId))) {
    const { locator } = dips.must(dipId);
    if (locator !== null) items.push({ kind: "owner", poolId, dipId, locator });
  }
  return items;
}

/** TCP rules of the VIP that lead to the pool. If the versions of the VIP differ, the one that MUXes use counts. */
function ruleItems({ vipId, active, spec, deleting }: VipObject, { poolId, ref }: PoolObject): readonly HostItem[] {
  const ports = new Map<number, HostItem | null>();
  for (const version of [active, deleting ? null : spec]) {
    for (const { port, protocol, pool, distribution } of version?.rules ?? []) {
      if (protocol === "udp" || ports.has(port)) continue;
      const item: HostRuleItem = {
        kind: "rule",
        poolId,
        vipId,
        vip: spec.address,
        port,
        ...(distribution === "fiveTuple" ? {} : { distribution: DISTRIBUTIONS[distribution] }),
      };
      ports.set(port, pool === ref.name ? item : null);
    }
  }
  return [...ports.values()].filter((item) => item !== null);
}

const inOrder = (dips: Iterable<DipId>): readonly DipId[] => [...dips].sort(byNumber);
