/**
 * Derives view items from the state: pure functions from stored objects to rows of the MUX view and of a host's view.
 * MUX rows come from `active` alone. Host rows come from `spec` and `active`, so that agents know everything that MUXes
 * may use now or after the next activation.
 */
import type { DipId, IpAddress, PoolId } from "../../../lib/core/brands.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { hostPrefix } from "../../../lib/core/prefix.js";
import { given } from "../../../lib/core/present.js";
import { tenantTag } from "../../../lib/dataplane/digest.js";
import { DISTRIBUTION_CLIENT, DISTRIBUTION_CLIENT_PROTOCOL } from "../../../lib/dataplane/flow-hash.js";
import { type HostItem, regionGroup } from "../../../lib/dataplane/host-items.js";
import type { MuxItem } from "../../../lib/dataplane/mux-items.js";
import { eachPort } from "../../../lib/core/rule-ports.js";
import { PROTOCOL_TCP } from "../../../lib/packet/ipv4.js";
import type { ActiveTable } from "../active-table.js";
import { type DipRecord, type DipTable, withPortDips } from "../dip-table.js";
import { hasAgentless, hasBackend } from "../pool-members.js";
import type { DrainTable } from "../drain-table.js";
import type { HealthTable } from "../health-table.js";
import type { HostTable } from "../host-table.js";
import { byNumber } from "../order.js";
import { type SnatProtocol, rangeOfPort } from "../snat/port-ranges.js";
import type { SnatAllocator } from "../snat/allocator.js";
import type { MuxPool } from "../mux-pool.js";
import type { Mux } from "../hosts-and-muxes.js";
import type { VipObject } from "../objects.js";
import type { VipMap } from "../vip-map.js";
import { protocolNumber, protocolsOf, rulesByHash } from "../../../lib/objects/vip.js";
import type { Withdrawals } from "../withdrawals.js";
import { answersOf, regionRules } from "./answer-items.js";
import type { PlacedVip, Placements } from "./placements.js";

/** Parts of the state from which items are derived. */
export interface ItemSources {
  readonly featureLevel: number;
  readonly objects: VipMap;
  readonly dips: DipTable;
  readonly hosts: HostTable;
  readonly health: HealthTable;
  readonly actives: ActiveTable;
  readonly withdrawals: Withdrawals;
  readonly drains: DrainTable;
  readonly snat: SnatAllocator;
  readonly placements: Placements;
}

/** Keys of the site as hex digits. */
export interface SiteKeys {
  readonly hashKey: string;
  readonly muxKey: string;
}

export const keyBytes = (digits: string): Uint8Array =>
  Uint8Array.from({ length: digits.length / 2 }, (_, at) => parseInt(digits.slice(at * 2, at * 2 + 2), 16));

/**
 * Rows of a VIP, its rules and inbound NAT as MUXes use them; none before the first activation. On a MUX a rule takes
 * precedence over port ranges. A rule whose port lies in an owned range therefore waits, because it would capture the
 * replies of open flows.
 */
export function vipItems(sources: ItemSources, vip: VipObject, placed: PlacedVip | null = null): readonly MuxItem[] {
  const { objects, dips, withdrawals, snat, featureLevel } = sources;
  const { active, vipId } = vip;
  if (active === null) return [];
  const announced = !vip.deleting && active.adminState === "up" && !withdrawals.has(vipId);
  const { weight } = objects.activeTenant(vip.ref.tenant);
  const items: MuxItem[] = [
    {
      kind: "vip",
      vipId,
      address: active.address,
      announced,
      ...given({ placement: placed?.placement }),
      ...(weight === 1 ? {} : { weight }),
      tenantTag: tenantTag(vip.ref.tenant),
      ...(featureLevel >= LEVEL_OF.vipAnswers && { answers: answersOf(objects, vip.ref.tenant, active) }),
    },
  ];
  const byHash = rulesByHash(featureLevel >= LEVEL_OF.dispatch ? active.rules : []);
  for (const rule of active.rules) {
    const pool = objects.pool(vip.ref.tenant, rule.pool);
    if (pool === null) continue; // cannot happen: an active rule's pool is stored
    for (const protocol of protocolsOf(rule.protocol))
      for (const port of eachPort(rule)) {
        if (isPortLent(snat, active.address, protocol, port)) continue;
        items.push({
          kind: "rule",
          vipId,
          protocol,
          port,
          poolId: pool.poolId,
          ...(rule.distribution === "fiveTuple" ? {} : { distribution: DISTRIBUTIONS[rule.distribution] }),
          ...(rule.idleSeconds === 0 ? {} : { idleTimeoutMs: rule.idleSeconds * 1_000 }),
          ...(rule.fastpath && !hasAgentless(pool) ? {} : { fastpath: false as const }),
          ...(protocol === PROTOCOL_TCP && byHash.has(rule) ? { byHash: true as const } : {}),
        });
      }
  }
  for (const nat of active.inboundNat) {
    const pool = objects.pool(vip.ref.tenant, nat.pool)?.active ?? null;
    for (const { rule, dip, port } of vip.natPorts) {
      const record = dips.find(vip.ref.tenant, dip);
      if (rule !== nat.name || record === null || pool === null || !hasBackend(pool, record)) continue;
      if (isPortLent(snat, active.address, protocolNumber(nat.protocol), port)) continue;
      items.push({ kind: "nat", vipId, protocol: protocolNumber(nat.protocol), port, dipId: record.dipId });
    }
  }
  return items;
}

/**
 * True when the port lies in an owned or quarantined range. Protocol 0 is for an all-port rule, which never waits,
 * because it has the lowest precedence.
 */
export const isPortLent = (snat: SnatAllocator, vip: IpAddress, protocol: 0 | SnatProtocol, port: number): boolean =>
  protocol !== 0 && snat.space(vip, protocol)?.isLent(rangeOfPort(port)) === true;

export const DISTRIBUTIONS = { clientIpProtocol: DISTRIBUTION_CLIENT_PROTOCOL, clientIp: DISTRIBUTION_CLIENT } as const;

export function dipItems(dip: DipRecord): readonly MuxItem[] {
  const { dipId, hostId, locator, tenant } = dip;
  if (hostId === null || locator === null) return [];
  return [{ kind: "dip", dipId, locator, hostId, tenantTag: tenantTag(tenant) }];
}

export function muxItems(muxes: readonly Mux[]): readonly MuxItem[] {
  return muxes
    .filter((mux) => mux.state === "live")
    .map(({ muxId, name, incarnation, bootId, address, joinedIndex, drain }) => {
      const drained = drain === undefined ? undefined : (true as const);
      return { kind: "mux", muxId, name, incarnation, bootId, address, joinedIndex, ...given({ drained }) };
    });
}

/** Maximum number of lost or stopped MUXes whose packets hosts accept. */
const FORMER_MUXES_MAX = 16;

/**
 * Rows with the MUXes whose encapsulated packets hosts accept, the same for every host. A lost MUX may be the only one
 * that still runs, so from feature level 6 on it counts until it is drained or removed, or another has its address.
 * From level 9 on, a stopped MUX counts too, because it may return before a slow or absent agent gets the update.
 */
export function hostMuxItems(muxes: MuxPool, featureLevel: number, placements: Placements): readonly HostItem[] {
  const isFree = (address?: IpAddress): boolean => address === undefined || muxes.liveAt(address) === null;
  const accepted = muxes
    .former()
    .filter((mux) => mux.drain === undefined && isFree(mux.address) && isFree(mux.addressIpv6));
  const former = [
    ...(featureLevel < LEVEL_OF.lostMuxes ? [] : accepted.filter(({ state }) => state === "lost")),
    ...(featureLevel < LEVEL_OF.stoppedMuxes ? [] : accepted.filter(({ state }) => state === "left")),
  ];
  return [...muxes.all().filter((mux) => mux.state === "live"), ...former.slice(0, FORMER_MUXES_MAX)].map(
    ({ muxId, name, state, address, addressIpv6 }) => {
      const subnets = placements.subnetsAt(name);
      const stopped = state === "left" || null;
      const optional = given({ addressIpv6, subnets: subnets.length > 0 ? subnets : null, stopped });
      return { kind: "mux", muxId, address, ...optional };
    },
  );
}

/** Addresses of internal VIPs, the same for every host. Packets to them keep their source address. */
export function internalVipItems(objects: VipMap): readonly HostItem[] {
  return objects.internalVips().map(({ spec }) => ({ kind: "internal", prefix: hostPrefix(spec.address) }));
}

/** Pools in which the DIP is a member, or a former member that drains. */
export function poolsServed(
  { dipId, pools }: { readonly dipId: DipId; readonly pools: ReadonlySet<PoolId> },
  drains: DrainTable,
): readonly PoolId[] {
  return [...new Set([...pools, ...drains.poolsLeftBy(dipId)])].sort(byNumber);
}

/**
 * Rows that several DIPs of a host may share: security groups, and the address spaces of their tenants. A carrier DIP
 * opens no flows, and brings no address spaces: those of many tenants would not fit into one host's table.
 */
export function hostSharedItems(
  { objects, drains, dips: table }: ItemSources,
  dips: readonly DipRecord[],
): readonly HostItem[] {
  const named = new Map<string, Set<string>>();
  const pools = new Set<PoolId>();
  /** Tenants with VIPs that only clients in their region may use (`reach: region`). */
  const bound = new Set<string>();
  for (const dip of dips) {
    if (dip.locator === null) continue;
    if (!named.has(dip.tenant)) named.set(dip.tenant, new Set());
    for (const one of dip.member ? withPortDips(table.backendOf(dip)) : [dip])
      for (const poolId of poolsServed(one, drains)) pools.add(poolId);
  }
  for (const poolId of pools) {
    const pool = objects.poolById(poolId);
    const groups = named.get(pool?.ref.tenant ?? "");
    if (pool === null || groups === undefined) continue; // cannot happen: pools name DIPs of their own tenant
    for (const group of pool.spec.securityGroups) groups.add(group);
    for (const vip of objects.usersOf(poolId))
      for (const spec of bothVersions(vip)) {
        for (const group of spec.securityGroups) groups.add(group);
        if (spec.reach === "region") bound.add(vip.ref.tenant);
      }
  }
  const hosted = new Set(dips.flatMap(({ tenant, member }) => (member ? [] : tenant)));
  return [...named.keys()].sort().flatMap((tenant) => [
    ...(bound.has(tenant) || objects.tenantSpec(tenant).regionNetworks !== undefined
      ? [{ kind: "group", group: regionGroup(tenant), rules: regionRules(objects, tenant) } as const]
      : []),
    ...(hosted.has(tenant) ? objects.tenantSpec(tenant).addressSpaces : []).map((prefix): HostItem => ({
      kind: "internal",
      prefix,
      tenant,
    })),
    ...[...(named.get(tenant) ?? [])].sort().flatMap((group) => groupItem(objects, tenant, group)),
  ]);
}

/** The active version first; only one if they are equal. */
export const bothVersions = <Spec>({
  spec,
  active,
}: {
  readonly spec: Spec;
  readonly active: Spec | null;
}): readonly Spec[] => (active === null || active === spec ? [spec] : [active, spec]);

function groupItem(objects: VipMap, tenant: string, name: string): readonly HostItem[] {
  const group = objects.group(tenant, name);
  if (group === null) return []; // cannot happen: a group that is named is stored
  const rules = group.spec.rules.map((rule) => {
    return { ...rule, peer: rule.peer.startsWith("sg:") ? `sg:${tenant}/${rule.peer.slice("sg:".length)}` : rule.peer };
  });
  return [{ kind: "group", group: `${tenant}/${name}`, rules }];
}
