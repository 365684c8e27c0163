/**
 * Stores operators' objects and the references between them. Every object has two versions: `spec`, which Host Agents
 * get as soon as it is committed, and `active`, which MUXes use. `activate` makes them equal.
 *
 * `apply/object-checks` validates objects before they are stored here.
 */
import { assert } from "../../lib/core/assert.js";
import type { IpAddress, PoolId, VipId } from "../../lib/core/brands.js";
import { isEqual } from "../../lib/core/equal.js";
import { portsIn, type SnatProtocol } from "../../lib/core/ports.js";
import { KINDS, objectKey, type ObjectKind, type ObjectRef } from "../../lib/objects/kinds.js";
import { portCount } from "../../lib/core/rule-ports.js";
import { heldRanges } from "../../lib/objects/snat-arithmetic.js";
import { TENANT_DEFAULTS, type TenantSpec } from "../../lib/objects/tenant.js";
import { protocolsOf, type VipSpec } from "../../lib/objects/vip.js";
import { namerOf } from "../../lib/objects/member-names.js";
import type { AnyStoredObject, PoolObject, Stored, VipObject } from "./objects.js";
import { byText } from "./order.js";

export const isOfKind = <Kind extends ObjectKind>(kind: Kind, object: AnyStoredObject | null): object is Stored<Kind> =>
  object?.ref.kind === kind;
export const isPool = (object: AnyStoredObject): object is PoolObject => object.ref.kind === "BackendPool";
export const isVip = (object: AnyStoredObject): object is VipObject => object.ref.kind === "Vip";

/** True if the VIP is internal now, or was in the version that MUXes use. */
export const isInternalVip = ({ spec, active }: VipObject): boolean =>
  spec.scope === "internal" || active?.scope === "internal";

/**
 * True while a change is stored but not yet activated. Compared by value, because one entry may activate a change and
 * store the next.
 */
export const isPending = (object: AnyStoredObject): boolean => object.deleting || !isEqual(object.spec, object.active);

/**
 * True if the spec or `deleting` has changed. False for a mere activation, which does not change which DIPs may get
 * SNAT ports, so that callers can skip a loop over all members of a VIP's pools.
 */
export const isSpecNew = (object: AnyStoredObject, before: AnyStoredObject | null): boolean =>
  before?.spec !== object.spec || before.deleting !== object.deleting;

/** Objects of one kind. */
interface Table {
  readonly byKey: Map<string, AnyStoredObject>;
  /** The objects in order of their keys; null: not sorted since the last change. */
  sorted: readonly AnyStoredObject[] | null;
}

export class VipMap {
  nextPoolId = 1;
  nextVipId = 1;
  readonly #tables = Object.fromEntries(
    KINDS.map((kind): [ObjectKind, Table] => [kind, { byKey: new Map(), sorted: null }]),
  ) as Readonly<Record<ObjectKind, Table>>;
  readonly #pending = new Map<string, AnyStoredObject>();
  // Indexes for look-ups that are too frequent for a search. Pools and VIPs are in order of id, because ids only grow
  // and a changed object keeps its place.
  readonly #pools = new Map<PoolId, PoolObject>();
  readonly #vips = new Map<VipId, VipObject>();
  /** Internal VIPs, which are in every host's view. This index avoids a scan of all VIPs when one changes. */
  readonly #internal = new Map<VipId, VipObject>();
  readonly #tenants = new Map<string, Stored<"Tenant">>();
  readonly #byDnsName = new Map<string, Stored<"GlobalEndpoint">>();
  readonly #byAddress = new Map<IpAddress, VipObject>();
  /** VIPs that name the pool in rules or outbound, in either version. */
  readonly #users = new Map<PoolId, Set<VipId>>();
  #rules = 0;
  #members = 0;

  get<Kind extends ObjectKind>(ref: ObjectRef & { readonly kind: Kind }): Stored<Kind> | null {
    return (this.#tables[ref.kind].byKey.get(objectKey(ref)) as Stored<Kind> | undefined) ?? null;
  }

  /** All objects of a kind. Their order differs between replicas, so no result may depend on it. */
  all<Kind extends ObjectKind>(kind: Kind): Iterable<Stored<Kind>> {
    return this.#tables[kind].byKey.values() as Iterable<Stored<Kind>>;
  }

  /** All objects of a kind in order of their keys, which is the same on a replica that started from a snapshot. */
  sorted<Kind extends ObjectKind>(kind: Kind): readonly Stored<Kind>[] {
    const table: Table = this.#tables[kind];
    table.sorted ??= [...table.byKey].sort(([a], [b]) => byText(a, b)).map(([, object]) => object);
    return table.sorted as readonly Stored<Kind>[];
  }

  pool(tenant: string, name: string): PoolObject | null {
    return this.get({ kind: "BackendPool", tenant, name });
  }

  group(tenant: string, name: string): Stored<"SecurityGroup"> | null {
    return this.get({ kind: "SecurityGroup", tenant, name });
  }

  /** Settings of the tenant, or the defaults without a stored object. */
  tenantSpec(tenant: string): TenantSpec {
    return this.#tenants.get(tenant)?.spec ?? TENANT_DEFAULTS;
  }

  /** Settings of the tenant that MUXes use. */
  activeTenant(tenant: string): TenantSpec {
    return this.#tenants.get(tenant)?.active ?? TENANT_DEFAULTS;
  }

  poolById(id: PoolId): PoolObject | null {
    return this.#pools.get(id) ?? null;
  }

  vipById(id: VipId): VipObject | null {
    return this.#vips.get(id) ?? null;
  }

  vipAt(address: IpAddress): VipObject | null {
    return this.#byAddress.get(address) ?? null;
  }

  globalEndpointNamed(dnsName: string): Stored<"GlobalEndpoint"> | null {
    return this.#byDnsName.get(dnsName) ?? null;
  }

  get vipCount(): number {
    return this.#vips.size;
  }

  get poolCount(): number {
    return this.#pools.size;
  }

  allPools(): Iterable<PoolObject> {
    return this.#pools.values();
  }

  allVips(): Iterable<VipObject> {
    return this.#vips.values();
  }

  /** VIPs with internal scope, in order of id. */
  internalVips(): readonly VipObject[] {
    return [...this.#internal.values()].sort((a, b) => a.vipId - b.vipId);
  }

  /** Objects in order of (tenant, name). */
  list<Kind extends ObjectKind>(kind: Kind, tenant: string | null): readonly Stored<Kind>[] {
    return [...this.all(kind)]
      .filter((object) => tenant === null || object.ref.tenant === tenant)
      .sort((a, b) => byText(a.ref.tenant, b.ref.tenant) || byText(a.ref.name, b.ref.name));
  }

  /** VIPs that name the pool in either version, in order of id. */
  usersOf(pool: PoolId): readonly VipObject[] {
    const users = this.#users.get(pool);
    if (users === undefined) return [];
    return [...users].sort((a, b) => a - b).map((id) => this.#mustVip(id));
  }

  /** Objects whose change or deletion is stored but not yet activated. */
  pendingObjects(): readonly AnyStoredObject[] {
    return [...this.#pending].sort(([a], [b]) => byText(a, b)).map(([, object]) => object);
  }

  /** Number of rows (`ruleRows`) that MUX tables need: for each VIP the larger number of its two versions. */
  get ruleCount(): number {
    return this.#rules;
  }

  /** Number of pool members for which MUX tables need room: for each pool the larger number of its two versions. */
  get memberCount(): number {
    return this.#members;
  }

  /** Inserts an object or replaces the stored version. */
  put(object: AnyStoredObject): void {
    const key = objectKey(object.ref);
    const table = this.#tables[object.ref.kind];
    const before = table.byKey.get(key);
    table.byKey.set(key, object);
    table.sorted = null;
    if (isPending(object)) this.#pending.set(key, object);
    else this.#pending.delete(key);
    if (before !== undefined) this.#unlink(before);
    this.#link(object);
  }

  /** Removes an object. No VIP may name a removed pool. */
  remove(object: AnyStoredObject): void {
    const key = objectKey(object.ref);
    const table = this.#tables[object.ref.kind];
    table.byKey.delete(key);
    table.sorted = null;
    this.#pending.delete(key);
    this.#unlink(object);
    if (isVip(object)) this.#vips.delete(object.vipId);
    if (!isPool(object)) return;
    assert((this.#users.get(object.poolId)?.size ?? 0) === 0, "a pool that is removed has no users");
    this.#pools.delete(object.poolId);
    this.#users.delete(object.poolId);
  }

  /** Pools that the VIP names in `spec` or `active`, each once. A pool is stored before a VIP that names it. */
  poolsNamedBy(vip: VipObject): readonly PoolObject[] {
    const names = new Set(versionsOf(vip).flatMap(poolNames));
    return [...names].map((name) => {
      const pool = this.pool(vip.ref.tenant, name);
      assert(pool !== null, "a pool that a VIP names is stored");
      return pool;
    });
  }

  /** Ranges with a port of the VIP's rules or inbound NAT, in either version. */
  ruleRanges(address: IpAddress, protocol: SnatProtocol): ReadonlySet<number> {
    const vip = this.#byAddress.get(address);
    return new Set(vip === undefined ? [] : versionsOf(vip).flatMap((spec) => [...heldRanges(spec, protocol)]));
  }

  /** Enters an object into the indexes. */
  #link(object: AnyStoredObject): void {
    if (isOfKind("Tenant", object)) this.#tenants.set(object.ref.name, object);
    else if (isOfKind("GlobalEndpoint", object)) this.#byDnsName.set(object.spec.dnsName, object);
    else if (isPool(object)) {
      this.#pools.set(object.poolId, object);
      this.#members += membersToHold(object);
    } else if (isVip(object)) {
      this.#vips.set(object.vipId, object);
      if (isInternalVip(object)) this.#internal.set(object.vipId, object);
      this.#byAddress.set(object.spec.address, object);
      this.#rules += rulesToHold(object);
      for (const { poolId } of this.poolsNamedBy(object))
        this.#users.set(poolId, (this.#users.get(poolId) ?? new Set<VipId>()).add(object.vipId));
    }
  }

  /** Takes an object out of the indexes. A pool or VIP keeps its place in the order of ids. */
  #unlink(object: AnyStoredObject): void {
    if (isOfKind("Tenant", object)) this.#tenants.delete(object.ref.name);
    else if (isOfKind("GlobalEndpoint", object)) {
      // Another object may have taken over the DNS name in the same log entry.
      const owner = this.#byDnsName.get(object.spec.dnsName);
      if (owner !== undefined && objectKey(owner.ref) === objectKey(object.ref))
        this.#byDnsName.delete(object.spec.dnsName);
    } else if (isPool(object)) this.#members -= membersToHold(object);
    else if (isVip(object)) {
      this.#internal.delete(object.vipId);
      this.#byAddress.delete(object.spec.address);
      this.#rules -= rulesToHold(object);
      for (const { poolId } of this.poolsNamedBy(object)) this.#users.get(poolId)?.delete(object.vipId);
    }
  }

  #mustVip(id: VipId): VipObject {
    const vip = this.#vips.get(id);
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
export const ruleRows = (spec: VipSpec): number =>
  spec.rules.reduce((sum, rule) => sum + protocolsOf(rule.protocol).length * (portCount(rule) - 1), ruleCount(spec));

/** Number of rules and inbound NAT ports, for the limit of a tenant. A range is one rule. */
export function ruleCount(spec: VipSpec): number {
  const nat = spec.inboundNat.reduce((sum, { ports }) => sum + portsIn(ports).count, 0);
  return spec.rules.reduce((sum, rule) => sum + protocolsOf(rule.protocol).length, nat);
}

/**
 * Number of members for which tables need room. With a drain timeout, leaving members count in addition to new ones.
 */
export function membersToHold({ spec, active }: Pick<PoolObject, "spec" | "active">): number {
  if (active === null || active === spec) return spec.members.length;
  if (spec.drainTimeoutSeconds === 0) return Math.max(spec.members.length, active.members.length);
  return new Set([...spec.members, ...active.members].map(namerOf(spec.members, active.members))).size;
}

const rulesToHold = (vip: VipObject): number =>
  Math.max(vip.deleting ? 0 : ruleRows(vip.spec), vip.active === null ? 0 : ruleRows(vip.active));
