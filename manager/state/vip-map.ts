/**
 * Stores operators' objects and the references between them. Every object has two versions: `spec`, which Host Agents
 * get as soon as it is committed, and `active`, which MUXes use. `activate` makes them equal.
 *
 * `apply/object-checks` validates objects before they are stored here.
 */
import { assert } from "../../lib/core/assert.js";
import type { IpAddress, PoolId, VipId } from "../../lib/core/brands.js";
import { isEqual } from "./equal.js";
import {
  type AnyStoredObject,
  type ObjectKind,
  type ObjectRef,
  type StoredGlobalEndpoint,
  type StoredGroup,
  type StoredMirrorSession,
  type StoredPool,
  type StoredTenant,
  type StoredVip,
  TENANT_DEFAULTS,
  type TenantSpec,
  type VipRule,
  type VipSpec,
  objectKey,
} from "./objects.js";
import { byText } from "./order.js";
import { portsIn } from "./snat/port-text.js";
import { FIRST_RANGE, type SnatProtocol, rangeOfPort } from "./snat/port-ranges.js";

export type PoolObject = StoredPool & { readonly deleting: boolean };
export type VipObject = StoredVip & { readonly deleting: boolean };
export type GroupObject = StoredGroup & { readonly deleting: boolean };
export type TenantObject = StoredTenant & { readonly deleting: boolean };
export type GlobalEndpointObject = StoredGlobalEndpoint & { readonly deleting: boolean };
export type MirrorSessionObject = StoredMirrorSession & { readonly deleting: boolean };

export const isPool = (object: AnyStoredObject): object is PoolObject => object.ref.kind === "BackendPool";
export const isVip = (object: AnyStoredObject): object is VipObject => object.ref.kind === "Vip";

/** True if the VIP is internal now, or was in the version that MUXes use. */
export const isInternalVip = ({ spec, active }: VipObject): boolean =>
  spec.scope === "internal" || active?.scope === "internal";
export const isGroup = (object: AnyStoredObject): object is GroupObject => object.ref.kind === "SecurityGroup";
export const isTenant = (object: AnyStoredObject): object is TenantObject => object.ref.kind === "Tenant";
export const isGlobalEndpoint = (object: AnyStoredObject): object is GlobalEndpointObject =>
  object.ref.kind === "GlobalEndpoint";
export const isMirrorSession = (object: AnyStoredObject): object is MirrorSessionObject =>
  object.ref.kind === "MirrorSession";

/**
 * True between the two entries of a change. Compared by value, because one entry may activate a change and store the
 * next.
 */
export const isPending = (object: AnyStoredObject): boolean => object.deleting || !isEqual(object.spec, object.active);

/** IANA protocol numbers; 0 stands for every protocol. */
export function protocolsOf(protocol: VipRule["protocol"]): readonly (0 | SnatProtocol)[] {
  switch (protocol) {
    case "tcp":
      return [6];
    case "udp":
      return [17];
    case "tcp_udp":
      return [6, 17];
    case "all":
      return [0];
  }
}

export const protocolNumber = (protocol: "tcp" | "udp"): SnatProtocol => (protocol === "tcp" ? 6 : 17);

export class VipMap {
  nextPoolId = 1;
  nextVipId = 1;
  private readonly byKey = new Map<string, AnyStoredObject>();
  // In order of id, because ids only grow and a changed object keeps its place.
  private readonly pools = new Map<PoolId, PoolObject>();
  private readonly vips = new Map<VipId, VipObject>();
  /** The few of them that all hosts know, so that a change of one VIP need not look at all. */
  private readonly internal = new Map<VipId, VipObject>();
  private readonly tenants = new Map<string, TenantObject>();
  private readonly groups = new Map<string, GroupObject>();
  private readonly globalEndpoints = new Map<string, GlobalEndpointObject>();
  private mirrorSessions: ReadonlyMap<string, MirrorSessionObject> = new Map();
  private readonly byDnsName = new Map<string, GlobalEndpointObject>();
  private readonly byAddress = new Map<IpAddress, VipObject>();
  /** VIPs that name the pool in rules or outbound, in either version. */
  private readonly users = new Map<PoolId, Set<VipId>>();
  private readonly pending = new Set<string>();
  private rules = 0;
  private members = 0;

  get(ref: ObjectRef): AnyStoredObject | null {
    return this.byKey.get(objectKey(ref)) ?? null;
  }

  pool(tenant: string, name: string): PoolObject | null {
    const object = this.byKey.get(objectKey({ kind: "BackendPool", tenant, name }));
    return object !== undefined && isPool(object) ? object : null;
  }

  group(tenant: string, name: string): GroupObject | null {
    return this.groups.get(`${tenant}/${name}`) ?? null;
  }

  /** Settings of the tenant, or the defaults without a stored object. */
  tenantSpec(tenant: string): TenantSpec {
    return this.tenants.get(tenant)?.spec ?? TENANT_DEFAULTS;
  }

  /** Settings of the tenant that MUXes use. */
  activeTenant(tenant: string): TenantSpec {
    return this.tenants.get(tenant)?.active ?? TENANT_DEFAULTS;
  }

  poolById(id: PoolId): PoolObject | null {
    return this.pools.get(id) ?? null;
  }

  vipById(id: VipId): VipObject | null {
    return this.vips.get(id) ?? null;
  }

  vipAt(address: IpAddress): VipObject | null {
    return this.byAddress.get(address) ?? null;
  }

  allTenants(): Iterable<TenantObject> {
    return this.tenants.values();
  }

  allGroups(): Iterable<GroupObject> {
    return this.groups.values();
  }

  allGlobalEndpoints(): Iterable<GlobalEndpointObject> {
    return this.globalEndpoints.values();
  }

  /**
   * All sessions in order of their keys. Refusals and rows of hosts depend on the order, so a replica that starts from
   * a snapshot must have the same one.
   */
  allMirrorSessions(): Iterable<MirrorSessionObject> {
    return this.mirrorSessions.values();
  }

  globalEndpointNamed(dnsName: string): GlobalEndpointObject | null {
    return this.byDnsName.get(dnsName) ?? null;
  }

  get vipCount(): number {
    return this.vips.size;
  }

  get poolCount(): number {
    return this.pools.size;
  }

  allPools(): Iterable<PoolObject> {
    return this.pools.values();
  }

  allVips(): Iterable<VipObject> {
    return this.vips.values();
  }

  /** VIPs with internal scope, in order of id. */
  internalVips(): readonly VipObject[] {
    return [...this.internal.values()].sort((a, b) => a.vipId - b.vipId);
  }

  /** Objects in order of (tenant, name). */
  list(kind: ObjectKind, tenant: string | null): readonly AnyStoredObject[] {
    const tables = {
      Tenant: this.tenants,
      SecurityGroup: this.groups,
      BackendPool: this.pools,
      Vip: this.vips,
      GlobalEndpoint: this.globalEndpoints,
      MirrorSession: this.mirrorSessions,
    };
    const all: AnyStoredObject[] = [...tables[kind].values()];
    return all
      .filter((object) => tenant === null || object.ref.tenant === tenant)
      .sort((a, b) => byText(a.ref.tenant, b.ref.tenant) || byText(a.ref.name, b.ref.name));
  }

  /** VIPs that name the pool in either version, in order of id. */
  usersOf(pool: PoolId): readonly VipObject[] {
    const users = this.users.get(pool);
    if (users === undefined) return [];
    return [...users].sort((a, b) => a - b).map((id) => this.mustVip(id));
  }

  /** Objects that are between the two entries of a change. */
  pendingObjects(): readonly AnyStoredObject[] {
    return [...this.pending].sort(byText).map((key) => {
      const object = this.byKey.get(key);
      assert(object !== undefined, "a pending object is stored");
      return object;
    });
  }

  /** Number of rules for which MUX tables need room: for each VIP the larger number of its two versions. */
  get ruleCount(): number {
    return this.rules;
  }

  /** Number of pool members for which MUX tables need room: for each pool the larger number of its two versions. */
  get memberCount(): number {
    return this.members;
  }

  /** Inserts an object or replaces the stored version. */
  put(object: AnyStoredObject): void {
    const key = objectKey(object.ref);
    const before = this.byKey.get(key);
    this.byKey.set(key, object);
    if (isPending(object)) this.pending.add(key);
    else this.pending.delete(key);
    if (isPool(object)) {
      if (before !== undefined && isPool(before)) this.members -= membersToHold(before);
      this.members += membersToHold(object);
      this.pools.set(object.poolId, object);
      return;
    }
    if (isTenant(object)) {
      this.tenants.set(object.ref.name, object);
      return;
    }
    if (isGroup(object)) {
      this.groups.set(`${object.ref.tenant}/${object.ref.name}`, object);
      return;
    }
    if (isGlobalEndpoint(object)) {
      if (before !== undefined) this.forgetDnsName(before);
      this.globalEndpoints.set(key, object);
      this.byDnsName.set(object.spec.dnsName, object);
      return;
    }
    if (isMirrorSession(object)) {
      const sessions = [...new Map(this.mirrorSessions).set(key, object)];
      this.mirrorSessions = new Map(sessions.sort(([a], [b]) => byText(a, b))); // few, and seldom changed
      return;
    }
    assert(isVip(object), "an object of another kind is a VIP");
    if (before !== undefined && isVip(before)) this.unlinkVip(before);
    this.vips.set(object.vipId, object);
    if (isInternalVip(object)) this.internal.set(object.vipId, object);
    else this.internal.delete(object.vipId);
    this.byAddress.set(object.spec.address, object);
    this.rules += rulesToHold(object);
    for (const pool of this.poolsNamedBy(object)) {
      let users = this.users.get(pool.poolId);
      if (users === undefined) {
        users = new Set();
        this.users.set(pool.poolId, users);
      }
      users.add(object.vipId);
    }
  }

  /** Removes an object. No VIP may name a removed pool. */
  remove(object: AnyStoredObject): void {
    const key = objectKey(object.ref);
    this.byKey.delete(key);
    this.pending.delete(key);
    if (isTenant(object)) this.tenants.delete(object.ref.name);
    else if (isGroup(object)) this.groups.delete(`${object.ref.tenant}/${object.ref.name}`);
    else if (isMirrorSession(object))
      this.mirrorSessions = new Map([...this.mirrorSessions].filter(([known]) => known !== key));
    else if (isGlobalEndpoint(object)) {
      this.globalEndpoints.delete(key);
      this.forgetDnsName(object);
    } else if (isPool(object)) {
      this.members -= membersToHold(object);
      assert((this.users.get(object.poolId)?.size ?? 0) === 0, "a pool that is removed has no users");
      this.pools.delete(object.poolId);
      this.users.delete(object.poolId);
    } else if (isVip(object)) {
      this.unlinkVip(object);
      this.vips.delete(object.vipId);
      this.internal.delete(object.vipId);
    }
  }

  /** Pools that either version of the VIP names, each once. A pool is stored before a VIP that names it. */
  poolsNamedBy(vip: VipObject): readonly PoolObject[] {
    const names = new Set<string>();
    for (const spec of versionsOf(vip)) for (const name of poolNames(spec)) names.add(name);
    return [...names].map((name) => {
      const pool = this.pool(vip.ref.tenant, name);
      assert(pool !== null, "a pool that a VIP names is stored");
      return pool;
    });
  }

  /** Ranges with a port of the VIP's rules or inbound NAT, in either version. */
  ruleRanges(address: IpAddress, protocol: SnatProtocol): ReadonlySet<number> {
    const ranges = new Set<number>();
    const vip = this.byAddress.get(address);
    if (vip === undefined) return ranges;
    for (const spec of versionsOf(vip)) {
      for (const rule of spec.rules) {
        const range = rangeOfPort(rule.port);
        if (protocolsOf(rule.protocol).includes(protocol) && range >= FIRST_RANGE) ranges.add(range);
      }
      for (const nat of spec.inboundNat) {
        if (protocolNumber(nat.protocol) !== protocol) continue;
        const { first, last } = portsIn(nat.ports);
        for (let range = Math.max(FIRST_RANGE, rangeOfPort(first)); range <= rangeOfPort(last); range++)
          ranges.add(range);
      }
    }
    return ranges;
  }

  private unlinkVip(vip: VipObject): void {
    this.byAddress.delete(vip.spec.address);
    this.rules -= rulesToHold(vip);
    for (const pool of this.poolsNamedBy(vip)) this.users.get(pool.poolId)?.delete(vip.vipId);
  }

  /** Another object may have taken over the name in the same entry. */
  private forgetDnsName(object: AnyStoredObject): void {
    if (!isGlobalEndpoint(object)) return;
    const owner = this.byDnsName.get(object.spec.dnsName);
    if (owner?.ref.tenant === object.ref.tenant && owner.ref.name === object.ref.name)
      this.byDnsName.delete(object.spec.dnsName);
  }

  private mustVip(id: VipId): VipObject {
    const vip = this.vips.get(id);
    assert(vip !== undefined, "a VIP that uses a pool is stored");
    return vip;
  }
}

/** `spec`, then `active` if it exists. */
export const versionsOf = <Spec>(object: { readonly spec: Spec; readonly active: Spec | null }): readonly Spec[] =>
  object.active === null ? [object.spec] : [object.spec, object.active];

/** Names of the pools in a VIP's spec, with repetitions. */
export function poolNames(spec: VipSpec): readonly string[] {
  const { rules, inboundNat, outbound } = spec;
  return [...rules.map((rule) => rule.pool), ...inboundNat.map((nat) => nat.pool), ...(outbound?.pools ?? [])];
}

/** Number of rows that the spec needs in a MUX's tables. */
export function ruleRows(spec: VipSpec): number {
  const nat = spec.inboundNat.reduce((sum, { ports }) => sum + portsIn(ports).count, 0);
  return spec.rules.reduce((sum, rule) => sum + protocolsOf(rule.protocol).length, nat);
}

/**
 * Number of members for which tables need room. With a drain timeout, leaving members count in addition to new ones.
 */
export function membersToHold({ spec, active }: Pick<PoolObject, "spec" | "active">): number {
  if (active === null || active === spec) return spec.members.length;
  if (spec.drainTimeoutSeconds === 0) return Math.max(spec.members.length, active.members.length);
  return new Set([...spec.members, ...active.members].map(({ dip }) => dip)).size;
}

const rulesToHold = (vip: VipObject): number =>
  Math.max(vip.deleting ? 0 : ruleRows(vip.spec), vip.active === null ? 0 : ruleRows(vip.active));
