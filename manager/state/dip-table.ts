/**
 * Table of DIPs, the backends behind VIPs. A DIP is identified by (tenant, address). It gets an id when a pool or a
 * host first names it. It keeps the id as long as anything refers to it, and for some time after (apply/forget.ts).
 * A backend with another identity *replaces* the DIP at its address, whose record can then be found only by its id.
 *
 * A DIP is *hosted* while a host runs it. It then has a locator, the outer address that reaches it. All DIPs with one
 * locator have one host. A DIP is *in use* while it is hosted, a pool names it, or it owns port ranges.
 */
import { familyOf } from "../../lib/core/address.js";
import { assert } from "../../lib/core/assert.js";
import type { DipId, HostId, IpAddress, PoolId, Port } from "../../lib/core/brands.js";
import { addMember, deleteMember } from "../../lib/core/maps.js";
import { given } from "../../lib/core/present.js";
import { BeforeImages } from "./snapshot/before-images.js";
import { IdTable } from "./id-table.js";
import type { Dip } from "./objects.js";

export interface DipRecord extends Dip {
  /** Host that runs the DIP. Null together with `locator`: none. */
  hostId: HostId | null;
  locator: IpAddress | null;
  /** Pools that name the DIP in their spec or their active configuration. */
  pools: Set<PoolId>;
  name?: string;
  isReplaced?: true;
  /** Port DIPs of this backend (`port-dips.ts`), by `portDipKey`. They are found only here, and by their ids. */
  portDips?: Map<string, DipRecord>;
  readonly member?: DipRecord;
  /** Carrier DIPs of this member (`carriers.ts`) by host, in order of id. */
  carriers?: Map<HostId, DipRecord>;
}

interface Place {
  readonly hostId: HostId;
  readonly locator: IpAddress;
}

export const carriersOf = ({ carriers }: DipRecord): readonly DipRecord[] => [...(carriers?.values() ?? [])];

/** The DIP and its carrier DIPs, without those that have no host. */
export const placesOf = (dip: DipRecord): readonly (DipRecord & Place)[] =>
  [dip, ...carriersOf(dip)].filter((one): one is DipRecord & Place => one.hostId !== null);

export const portDipKey = (poolId: PoolId, port: number): string => `${poolId}/${port}`;

/** The DIP, and its port DIPs. */
export const withPortDips = (dip: DipRecord): readonly DipRecord[] => [dip, ...(dip.portDips?.values() ?? [])];

/** Pools that name the backend's address. */
export const poolsNaming = (backend: DipRecord): ReadonlySet<PoolId> =>
  backend.portDips === undefined ? backend.pools : new Set(withPortDips(backend).flatMap(({ pools }) => [...pools]));

interface Member {
  readonly dip: IpAddress;
}

interface MemberRecords {
  readonly tenant: string;
  readonly records: readonly DipRecord[];
}

export class DipTable {
  readonly #records = new IdTable<DipId, DipRecord>();
  readonly #byKey = new Map<string, DipRecord>();
  readonly #byAddress = new Map<IpAddress, DipRecord[]>();
  readonly #byLocator = new Map<IpAddress, readonly DipRecord[]>();
  readonly #portDips = new Set<DipRecord>();
  readonly #carriers = new Map<HostId, Set<DipRecord>>();
  /** Cache of the DIPs of each (immutable) member list. Every change of a pool or of one of its DIPs needs them. */
  #ofMembers = new WeakMap<readonly Member[], MemberRecords>();
  readonly #images: BeforeImages;

  constructor(images = new BeforeImages()) {
    this.#images = images;
  }

  get size(): number {
    return this.#records.size;
  }

  get nextId(): DipId {
    return this.#records.nextId;
  }

  set nextId(id: DipId) {
    this.#records.nextId = id;
  }

  get(id: DipId): DipRecord | null {
    return this.#records.get(id);
  }

  /** Record of an id that this table has assigned. */
  must(id: DipId): DipRecord {
    const record = this.#records.get(id);
    assert(record !== null, "a DIP id that is stored anywhere is known");
    return record;
  }

  find(tenant: string, address: IpAddress): DipRecord | null {
    return this.#byKey.get(keyOf(tenant, address)) ?? null;
  }

  /** Returns the record of (tenant, address), and creates it with `identity` if necessary. */
  getOrCreate(tenant: string, address: IpAddress, identity?: string): DipRecord {
    const existing = this.#byKey.get(keyOf(tenant, address));
    if (existing !== undefined) return existing;
    const dipId = this.nextId;
    const record: DipRecord = {
      dipId,
      tenant,
      address,
      hostId: null,
      locator: null,
      pools: new Set(),
      ...given({ identity }),
    };
    this.#records.put(dipId, record);
    this.#byKey.set(keyOf(tenant, address), record);
    this.#byAddress.getOrInsertComputed(address, () => []).push(record);
    return record;
  }

  createPortDip(backend: DipRecord, poolId: PoolId, port: Port): DipRecord {
    const { dipId: backendId, tenant, address, identity, hostId, locator } = backend;
    const portOf = { backendId, poolId, port };
    const record: DipRecord = {
      dipId: this.nextId,
      tenant,
      address,
      hostId,
      locator,
      pools: new Set(),
      portOf,
      ...given({ identity }),
    };
    this.#records.put(record.dipId, record);
    (backend.portDips ??= new Map()).set(portDipKey(poolId, port), record);
    this.#portDips.add(record);
    return record;
  }

  /** All port DIPs that are not replaced, in order of id. */
  portDips(): readonly DipRecord[] {
    return [...this.#portDips];
  }

  /** Creates a carrier DIP. `place` is null only when a snapshot restores one that has ended. */
  createCarrier(member: DipRecord, place: Place | null): DipRecord {
    const { tenant, address } = member;
    const at = place ?? { hostId: null, locator: null, isReplaced: true as const };
    const record: DipRecord = { dipId: this.nextId, tenant, address, ...at, pools: new Set(), member };
    this.#records.put(record.dipId, record);
    if (place === null) return record;
    (member.carriers ??= new Map()).set(place.hostId, record);
    addMember(this.#carriers, place.hostId, record);
    return record;
  }

  /** Replaces the set of a carrier DIP's pools. It is never changed in place, because a snapshot may be reading it. */
  setPools(carrier: DipRecord, pools: Iterable<PoolId>): void {
    this.#images.keep(carrier, (before) => ({ ...before }));
    carrier.pools = new Set(pools);
  }

  endCarrier(carrier: DipRecord): void {
    const hostId = carrier.hostId!; // a carrier DIP has a host until it ends
    carrier.member?.carriers?.delete(hostId);
    deleteMember(this.#carriers, hostId, carrier);
    this.setPools(carrier, []);
    this.place(carrier, null);
    carrier.isReplaced = true;
  }

  /** All carrier DIPs that have not ended. Those of one host are in order of id. */
  carriers(): readonly DipRecord[] {
    return [...this.#carriers].sort(([a], [b]) => a - b).flatMap(([, ofHost]) => [...ofHost]);
  }

  carriersOn(hostId: HostId): readonly DipRecord[] {
    return [...(this.#carriers.get(hostId) ?? [])];
  }

  /** All DIPs in the view of a host: its backends, their port DIPs, and its carrier DIPs. */
  onHost(host: { readonly hostId: HostId; readonly dips: readonly DipId[] } | null): readonly DipRecord[] {
    return host === null ? [] : [...this.withPortDips(host.dips), ...this.carriersOn(host.hostId)];
  }

  /** The backend's own DIP for a port DIP or a carrier DIP; any other DIP is returned itself. */
  backendOf(dip: DipRecord): DipRecord {
    if (dip.member !== undefined) return this.backendOf(dip.member);
    return dip.portOf === undefined ? dip : this.must(dip.portOf.backendId);
  }

  /** Records of these backends, and of their port DIPs. */
  withPortDips(ids: readonly DipId[]): readonly DipRecord[] {
    return ids.flatMap((id) => withPortDips(this.must(id)));
  }

  /** Returns the records of the backends of a pool's members, in their order, and creates missing ones. */
  getOrCreateAll(tenant: string, members: readonly Member[]): readonly DipRecord[] {
    const known = this.#ofMembers.get(members);
    if (known?.tenant === tenant) return known.records;
    const records = members.map(({ dip }) => this.getOrCreate(tenant, dip));
    this.#ofMembers.set(members, { tenant, records });
    return records;
  }

  /** Like `getOrCreateAll`, for members whose records all exist. */
  mustAll(tenant: string, members: readonly Member[]): readonly DipRecord[] {
    const known = this.#ofMembers.get(members);
    if (known?.tenant === tenant) return known.records;
    const isKnown = members.every(({ dip }) => this.#byKey.has(keyOf(tenant, dip)));
    assert(isKnown, "members of a stored pool are known");
    return this.getOrCreateAll(tenant, members);
  }

  /** DIPs with this address, of all tenants, in order of id. */
  withAddress(address: IpAddress): readonly DipRecord[] {
    return this.#byAddress.get(address) ?? [];
  }

  /** DIPs that are reached at this outer address, in order of id. */
  allAtLocator(locator: IpAddress): readonly DipRecord[] {
    return this.#byLocator.get(locator) ?? [];
  }

  /** One DIP at this locator, or null. Prefers the DIP whose own address is the locator. */
  atLocator(locator: IpAddress): DipRecord | null {
    const dips = this.allAtLocator(locator);
    return dips.find(({ address }) => address === locator) ?? dips[0] ?? null;
  }

  /** Sets host and locator of the DIP, or removes both. No other host may have the locator. */
  place(record: DipRecord, place: Place | null): void {
    this.#images.keep(record, (before) => ({ ...before }));
    for (const portDip of record.portDips?.values() ?? []) this.place(portDip, place);
    if ((record.portOf ?? record.member) !== undefined) {
      [record.hostId, record.locator] = [place?.hostId ?? null, place?.locator ?? null];
      return;
    }
    if (record.locator !== null) {
      const left = this.allAtLocator(record.locator).filter((other) => other !== record);
      if (left.length === 0) this.#byLocator.delete(record.locator);
      else this.#byLocator.set(record.locator, left);
    }
    record.hostId = place?.hostId ?? null;
    record.locator = place?.locator ?? null;
    if (record.locator === null) return;
    const others = this.allAtLocator(record.locator);
    assert((others[0] ?? record).hostId === record.hostId, "a locator reaches one host");
    this.#byLocator.set(
      record.locator,
      [...others, record].sort((a, b) => a.dipId - b.dipId),
    );
  }

  rename(record: DipRecord, name: string | undefined): void {
    if (record.name === name) return;
    this.#images.keep(record, (before) => ({ ...before }));
    if (name === undefined) delete record.name;
    else record.name = name;
  }

  /** Creates a new record with the address and the pools of `former`. `former` must not have a host. */
  replace(former: DipRecord, identity: string | undefined): DipRecord {
    assert(former.hostId === null, "a DIP that is replaced has no host");
    this.markReplaced(former);
    const record = this.getOrCreate(former.tenant, former.address, identity);
    for (const old of withPortDips(former)) {
      const next = old.portOf === undefined ? record : this.createPortDip(record, old.portOf.poolId, old.portOf.port);
      for (const pool of old.pools) next.pools.add(pool);
      old.pools.clear();
      if (old !== former) this.markReplaced(old);
    }
    return record;
  }

  /** Frees the address of the DIP for another record. */
  markReplaced(record: DipRecord): void {
    this.#images.keep(record, (before) => ({ ...before }));
    this.#unlink(record);
    record.isReplaced = true;
  }

  /** Removes a DIP that nothing refers to. */
  remove(record: DipRecord): void {
    this.#records.delete(record.dipId);
    if (record.isReplaced !== true) this.#unlink(record);
  }

  #unlink(record: DipRecord): void {
    const { tenant, address, portOf } = record;
    if (portOf !== undefined) {
      this.must(portOf.backendId).portDips?.delete(portDipKey(portOf.poolId, portOf.port));
      this.#portDips.delete(record);
      return;
    }
    this.#byKey.delete(keyOf(tenant, address));
    const namesakes = this.withAddress(address).filter((other) => other !== record);
    if (namesakes.length === 0) this.#byAddress.delete(address);
    else this.#byAddress.set(address, namesakes);
    this.#ofMembers = new WeakMap();
  }

  /** Any DIP with an IPv6 locator, or null. */
  anyAtIpv6(): DipRecord | null {
    return this.all().find(({ locator }) => locator !== null && familyOf(locator) === "ipv6") ?? null;
  }

  /** All DIPs in order of id. */
  all(): readonly DipRecord[] {
    return this.#records.all();
  }
}

/** Map key of a DIP. It is unique, because tenant names have no "/". */
const keyOf = (tenant: string, address: IpAddress): string => `${tenant}/${address}`;
