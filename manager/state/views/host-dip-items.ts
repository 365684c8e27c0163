/**
 * Derives the items about a single DIP in its host's view. As in `item-sources.ts`, they come from `spec` and `active`.
 */
import type { IpAddress, PoolId, Port, VipId } from "../../../lib/core/brands.js";
import type {
  GateCommands,
  HostEndpointItem,
  HostGateItem,
  HostItem,
  HostRecallItem,
} from "../../../lib/dataplane/host-items.js";
import { groupBy } from "../../../lib/core/group-by.js";
import { given } from "../../../lib/core/present.js";
import { isRange, lastPortOf, portsWithout } from "../../../lib/core/rule-ports.js";
import { PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { type DipRecord, poolsNaming, withPortDips } from "../dip-table.js";
import { protocolNumber, protocolsOf, type VipOutbound, type VipSpec } from "../../../lib/objects/vip.js";
import { SNAT_PROTOCOLS } from "../snat/port-ranges.js";
import type { PoolObject, VipObject } from "../objects.js";
import { hasBackend, memberDips, memberOf } from "../pool-members.js";
import { endpointsOf } from "./endpoint-counts.js";
import { type ItemSources, bothVersions, poolsServed } from "./item-sources.js";
import { ANY_MEMBER, DipItems, type MemberRow, type MemberRows } from "./member-rows.js";
import { mirrorItems } from "./mirror-items.js";
import { activeOf, specInUse } from "./pool-items.js";
import { healthCheckRows } from "./health-check-items.js";

/** Queue time in seconds that the agent uses when an item has none. */
const QUEUE_SECONDS_DEFAULT = 3;

/**
 * Items about a DIP: itself, its endpoints, the VIPs that it may use for outbound flows, and recalled port ranges. The
 * ranges that it owns are not included.
 */
export function hostDipItems(
  sources: ItemSources,
  shared: MemberRows,
  dip: DipRecord,
  fastpathKey: Uint8Array | null,
): DipItems {
  const recalls = recallItems(sources, dip);
  if (dip.locator === null) return new DipItems(dip.dipId, recalls, 0);
  const { objects, drains } = sources;
  const { dipId, address, locator, tenant } = dip;
  const items: (HostItem | readonly MemberRow[])[] = [];
  const next: typeof items = [];
  let endpointCount = 0;
  const member = dip.member ?? dip;
  const isCarried = member !== dip;
  const isBackend = dip.portOf === undefined && !isCarried;
  for (const poolId of poolsServed({ dipId: member.dipId, pools: poolsNaming(member) }, drains)) {
    const pool = objects.poolById(poolId);
    if (pool === null) continue; // cannot happen: a pool that names a DIP is stored
    const { name } = pool.ref;
    const drain = drains.get(poolId, member.dipId);
    // Active versions come first: if two have the same key, packets are handled as MUXes send them until the change is
    // activated.
    const members = bothVersions(pool).flatMap((spec) => memberOf(pool, spec, dip) ?? []);
    const hasNat = isBackend && bothVersions(pool).some((spec) => hasBackend(spec, dip));
    const hasPorts = members.length > 0 || (drain !== null && (!isCarried || drain.leftPort !== null));
    if (!hasNat && !hasPorts) continue; // the member has another identity at this address
    // A member with a weight ends its finished drain: its host must accept flows before MUXes send them again.
    const isOver = drain?.isOver === true && members.every(({ weight }) => weight === 0);
    const ports = new Set(members.map(({ port }) => port));
    if (drain !== null && drain.leftPort !== null) ports.add(drain.leftPort);
    const healthChecks = healthCheckRows(sources, shared, pool, dip);
    if (healthChecks.length > 0) items.push(healthChecks);
    const gate = hasPorts ? gateItem(sources, pool, dip) : null;
    if (gate !== null) items.push(gate);
    const gatedBy = gate === null ? null : poolId;
    for (const vip of objects.usersOf(poolId)) {
      const { vipId } = vip;
      const { rules, nat } = endpointsOf(vip, name);
      endpointCount += (hasPorts ? rules : 0) + (hasNat ? nat : 0);
      for (const spec of bothVersions(vip)) {
        const endpoints = mayOverlap(vip, spec) ? next : items;
        for (const port of ports)
          endpoints.push(
            shared.of(spec, `endpoint/${vipId}/${name}/${gatedBy ?? 0}/${isCarried}`, isOver ? -1 - port : port, () =>
              endpointRows({ vip, spec, pool: name, isOver, gatedBy, isCarried }, port),
            ),
          );
        if (!hasNat) continue;
        endpoints.push(...natEndpoints(vip, spec, name, dip));
        const { outbound } = spec;
        if (outbound?.pools.includes(name) === true)
          items.push(
            shared.of(spec, `outbound/${vipId}`, 0, () => [outboundRow(outbound, { vipId, vip: spec.address })]),
          );
      }
    }
  }
  if (next.length > 0) items.push(beyond(endpointsIn(next), endpointsIn(items)));
  const groups = [...groupsOf(sources, sources.dips.backendOf(dip))].sort().map((group) => `${tenant}/${group}`);
  const own: HostItem = {
    kind: "dip",
    dipId,
    address,
    locator,
    tenant,
    ...(dip.identity === undefined ? {} : { identity: dip.identity }),
    ...given({ backendId: dip.portOf?.backendId, memberId: dip.member?.dipId }),
    ...(groups.length === 0 ? {} : { groups }),
    ...(fastpathKey === null ? {} : { fastpathKey }),
  };
  return new DipItems(
    dipId,
    [own, ...items, ...(isBackend ? mirrorItems(sources, dip) : []), ...recalls],
    endpointCount,
  );
}

/** Security groups of the pools in which the backend is a member or drains. They apply to all its ports. */
function groupsOf({ objects, drains }: ItemSources, backend: DipRecord): ReadonlySet<string> {
  const groups = new Set<string>();
  for (const dip of withPortDips(backend))
    for (const poolId of poolsServed(dip, drains)) {
      const pool = objects.poolById(poolId);
      if (pool === null || pool.spec.securityGroups.length === 0) continue;
      if (drains.get(poolId, dip.dipId) !== null || bothVersions(pool).some((spec) => hasBackend(spec, dip)))
        for (const group of pool.spec.securityGroups) groups.add(group);
    }
  return groups;
}

/** Gate that blocks the member unless it is active; null without `singleActive`. Inbound NAT bypasses the gate. */
function gateItem(sources: ItemSources, pool: PoolObject, dip: DipRecord): HostGateItem | null {
  const spec = specInUse(pool);
  const active = activeOf(sources, pool, spec);
  if (active === undefined) return null;
  const onlyUp =
    spec.allDown !== "failOpen" && spec.tcpOnDown === "reset" && memberOf(pool, spec, dip)?.adminState !== "up";
  const optional = given({
    onlyUp: onlyUp || undefined,
    commands: dip.member ? undefined : gateCommands(sources, pool, dip),
    memberId: dip.member?.dipId,
  });
  return { kind: "gate", poolId: pool.poolId, dipId: dip.dipId, active, ...optional };
}

function gateCommands({ dips, drains }: ItemSources, pool: PoolObject, dip: DipRecord): GateCommands | undefined {
  const spec = specInUse(pool);
  if (spec.commands === undefined) return undefined;
  const { promote, demote, timeoutSeconds, coldStandby } = spec.commands;
  const members = memberDips(dips, pool, spec).flatMap((record) => {
    const port = memberOf(pool, spec, record)?.port;
    return port === undefined ? [] : { dipId: record.dipId, address: record.address, port };
  });
  const port =
    (memberOf(pool, spec, dip) ?? memberOf(pool, pool.spec, dip))?.port ??
    drains.get(pool.poolId, dip.dipId)?.leftPort ??
    0;
  const optional = given({
    promote: promote || undefined,
    demote: demote || undefined,
    coldStandby: coldStandby || undefined,
  });
  return { ...optional, timeoutSeconds, port, members };
}

/** Ranges that the owner is asked to return: a row per VIP and protocol, for VIPs that hosts know. */
function recallItems({ objects, snat }: ItemSources, dip: DipRecord): readonly HostItem[] {
  interface Row {
    readonly item: Pick<HostRecallItem, "vip" | "protocol" | "vipId">;
    readonly ranges: number[];
    surplus: number;
  }
  const rows = new Map<string, Row>();
  const rowOf = ({ vip, protocol }: Pick<HostRecallItem, "vip" | "protocol">): Row | null => {
    const object = objects.vipAt(vip);
    // cannot happen: only the rules of an existing VIP need ranges, and DIPs wait only for ports of one
    if (object === null) return null;
    const item = { vip, protocol, vipId: object.vipId };
    return rows.getOrInsertComputed(`${vip}/${protocol}`, () => ({ item, ranges: [], surplus: 0 }));
  };
  for (const recall of snat.recalls.ofDip(dip.dipId)) rowOf(recall)?.ranges.push(recall.range);
  for (const recall of snat.recalls.surplusOfDip(dip.dipId)) {
    const row = rowOf(recall);
    if (row !== null) row.surplus = recall.ranges;
  }
  return [...rows.values()].map(({ item, ranges, surplus }): HostItem => {
    return { kind: "recall", dipId: dip.dipId, ...item, ranges, ...(surplus === 0 ? {} : { surplus }) };
  });
}

const outboundRow = (outbound: VipOutbound, vip: { readonly vipId: VipId; readonly vip: IpAddress }): MemberRow => ({
  kind: "outbound",
  dipId: ANY_MEMBER,
  ...vip,
  ...(outbound.selection === "paired" ? { selection: "paired" as const } : {}),
  ...(outbound.udpMapping === "endpointIndependent" ? { udpMapping: "endpointIndependent" as const } : {}),
  ...(outbound.tcpIdleSeconds === 0 ? {} : { tcpIdleSeconds: outbound.tcpIdleSeconds }),
  ...(outbound.udpIdleSeconds === 0 ? {} : { udpIdleSeconds: outbound.udpIdleSeconds }),
  ...(outbound.idleReset ? {} : { idleReset: false as const }),
  ...(outbound.onExhaustion === "drop" ? { onExhaustion: "drop" as const } : {}),
  ...(outbound.queueSeconds === QUEUE_SECONDS_DEFAULT ? {} : { queueSeconds: outbound.queueSeconds }),
  ...(outbound.destinations?.length ? { destinations: outbound.destinations } : {}),
  ...(outbound.except?.length ? { except: outbound.except } : {}),
  ...(outbound.priority ? { priority: outbound.priority } : {}),
});

/** True if `spec` is not active yet and it or the active version has port ranges, so their endpoints may overlap. */
const mayOverlap = ({ active }: VipObject, spec: VipSpec): boolean =>
  active !== null && spec !== active && (spec.rules.some(isRange) || active.rules.some(isRange));

const endpointsIn = (rows: DipItems["rows"]): readonly HostEndpointItem[] =>
  rows.flat().filter((row) => row.kind === "endpoint");

/** Returns the parts of the `next` endpoints whose ports no active one has. */
function beyond(next: readonly HostEndpointItem[], active: readonly HostEndpointItem[]): readonly MemberRow[] {
  const byService = groupBy(active, ({ vipId, protocol }) => `${vipId} ${protocol}`);
  return next.flatMap((row) =>
    portsWithout(row, byService.get(`${row.vipId} ${row.protocol}`) ?? []).map((part) =>
      isRange(row) ? { ...row, ...part, dipPort: part.port } : row,
    ),
  );
}

/** Endpoints for the rules that lead to the pool, and for a member with this port. */
function endpointRows(
  of: {
    readonly vip: VipObject;
    readonly spec: VipSpec;
    readonly pool: string;
    /** True when the drain of the member has ended, so that its flows end. */
    readonly isOver: boolean;
    /** Id of the pool if it has one active member. */
    readonly gatedBy: PoolId | null;
    /** True for a carrier DIP. All packets of its flows must pass the carrier. */
    readonly isCarried: boolean;
  },
  /** 0: the rule's backend port. */
  memberPort: Port,
): readonly MemberRow[] {
  const { vip, spec, pool, isOver, gatedBy, isCarried } = of;
  const extras = ofVip(vip, spec);
  const rows: MemberRow[] = [];
  for (const rule of spec.rules) {
    if (rule.pool !== pool || (isCarried && rule.floatingIp)) continue;
    const protocols = rule.protocol === "all" ? SNAT_PROTOCOLS : protocolsOf(rule.protocol);
    const keepsPort = rule.protocol === "all" || rule.floatingIp || isRange(rule);
    const { port } = rule;
    for (const protocol of protocols) {
      if (protocol === 0) continue; // cannot happen: an all-port rule was expanded to TCP and UDP above
      rows.push({
        kind: "endpoint",
        vipId: vip.vipId,
        vip: spec.address,
        protocol,
        port,
        dipId: ANY_MEMBER,
        dipPort: keepsPort ? port : memberPort || rule.backendPort,
        ...(isRange(rule) ? { endPort: lastPortOf(rule) } : {}),
        ...(rule.floatingIp ? { floating: true as const } : {}),
        ...(rule.idleSeconds === 0 ? {} : { idleSeconds: rule.idleSeconds }),
        ...(rule.idleReset ? {} : { idleReset: false as const }),
        ...(rule.fastpath && !isCarried ? {} : { fastpath: false as const }),
        ...(rule.sendFirst && !isCarried && protocol === PROTOCOL_UDP ? { sendFirst: true as const } : {}),
        ...(isOver ? { ended: true as const } : {}),
        ...(gatedBy === null ? {} : { poolId: gatedBy }),
        ...extras,
      });
    }
  }
  return rows;
}

function natEndpoints(vip: VipObject, spec: VipSpec, pool: string, dip: DipRecord): readonly HostItem[] {
  return spec.inboundNat
    .filter((nat) => nat.pool === pool)
    .flatMap((nat) =>
      vip.natPorts
        .filter((assigned) => assigned.rule === nat.name && assigned.dip === dip.address)
        .map(({ port }): HostItem => {
          const protocol = protocolNumber(nat.protocol);
          const { vipId } = vip;
          return {
            kind: "endpoint",
            vipId,
            vip: spec.address,
            protocol,
            port,
            dipId: dip.dipId,
            dipPort: nat.backendPort,
            ...ofVip(vip, spec),
          };
        }),
    );
}

/** Fields shared by all endpoints of a VIP; null: only defaults. */
function ofVip(
  vip: VipObject,
  spec: VipSpec,
): { readonly hairpin?: "drop"; readonly groups?: readonly string[]; readonly regionOnly?: true } | null {
  if (spec.hairpin !== "drop" && spec.securityGroups.length === 0 && spec.reach === undefined) return null;
  const groups = [...spec.securityGroups].sort().map((group) => `${vip.ref.tenant}/${group}`);
  return {
    ...(spec.hairpin === "drop" ? { hairpin: "drop" as const } : {}),
    ...(groups.length === 0 ? {} : { groups }),
    ...(spec.reach === undefined ? {} : { regionOnly: true as const }),
  };
}
