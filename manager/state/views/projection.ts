/**
 * The views of the state for receivers: one for all MUXes, and one per host. Each command marks what it changed. Once
 * per entry, `flushing` recomputes only the marked parts and finds the differences. Port ranges, which change most
 * often, are reported one by one. Applying the changes of an entry to the previous view gives exactly the next one. The
 * projection only reads the state.
 */
import { fastpathHostKey } from "../../../lib/dataplane/fastpath-message.js";
import { LEVEL_OF } from "../../../lib/core/feature-level.js";
import { assert } from "../../../lib/core/assert.js";
import type { DipId, HostId, LogIndex, PoolId, VipId } from "../../../lib/core/brands.js";
import { type Digest, EMPTY_DIGEST, formatDigest, xorDigests } from "../../../lib/dataplane/digest.js";
import { type HostChange, type HostItem, hostItemKey } from "../../../lib/dataplane/host-items.js";
import { type MuxItem, muxItemKey } from "../../../lib/dataplane/mux-items.js";
import type { BeforeImages } from "../snapshot/before-images.js";
import type { DipRecord } from "../dip-table.js";
import { EndpointCounts } from "./endpoint-counts.js";
import { hostDipItems } from "./host-dip-items.js";
import { poolItems } from "./pool-items.js";
import { PoolRows } from "./pool-rows.js";
import {
  dipItems,
  hostMuxItems,
  hostSharedItems,
  keyBytes,
  internalVipItems,
  type ItemSources,
  muxItems,
  type SiteKeys,
  vipItems,
} from "./item-sources.js";
import { drain, each } from "./marked-ids.js";
import { type DipItems, MemberRows } from "./member-rows.js";
import { mirrorPartners } from "./mirror-items.js";
import type { MuxPool } from "../mux-pool.js";
import { byNumber } from "../order.js";
import type { RangeBlock } from "../snat/port-ranges.js";
import type { AppliedBatch } from "../commands/results.js";
import { rangeItems } from "./range-items.js";
import { ShownRanges } from "./shown-ranges.js";
import { tableItems, tableReaders } from "./table-items.js";
import type { TableReadings } from "../table-history.js";
import { View } from "./view.js";
import { ViewCapture } from "./view-capture.js";

/**
 * Number of VIPs or pools, and of DIPs, in one step of `rebuild`. A VIP has up to 16,128 port ranges; a pool some 700
 * rows and as many hosts; 16 DIPs some 300 endpoints.
 */
const PER_STEP = 1;
const DIPS_PER_STEP = 16;

export interface ProjectionSources extends ItemSources {
  readonly muxes: MuxPool;
  readonly tables: TableReadings;
}

export class Projection {
  readonly #sources: ProjectionSources;
  readonly #mux = new View<MuxItem>(muxItemKey);
  /** Items that every host sees: the site and the live MUXes. */
  readonly #common = new View<HostItem>(hostItemKey);
  readonly #hosts = new Map<HostId, View<HostItem>>();
  /** Hosts with changes that were not yet taken, and hosts that are new since then. */
  readonly #touchedHosts = new Set<HostId>();
  readonly #newHosts = new Set<HostId>();
  readonly #ranges: ShownRanges;
  /** Hosts whose views contain the DIPs. */
  readonly #shownHosts = new Map<DipId, HostId>();
  readonly #tables = new PoolRows();
  readonly #memberRows = new MemberRows();
  readonly endpoints = new EndpointCounts();

  readonly #dirtyVips = new Set<VipId>();
  readonly #dirtyPools = new Set<PoolId>();
  readonly #dirtyDips = new Set<DipId>();
  readonly #dirtyMembers = new Set<DipId>();
  readonly #dirtyHosts = new Set<HostId>();
  readonly #dirtyShared = new Set<HostId>();
  /** Pools whose rows in hosts' views must be recomputed, once per entry however often they changed. */
  readonly #dirtyTables = new Set<PoolId>();
  #muxesAreDirty = false;
  #subnetsAreDirty = false;
  /** Master key of FastPath; null before the site's first log entry. */
  #muxKey: Uint8Array | null = null;
  readonly #fastpathKeys = new Map<HostId, Uint8Array>();

  constructor(sources: ProjectionSources) {
    this.#sources = sources;
    this.#ranges = new ShownRanges(sources);
  }

  setSite({ hashKey, muxKey }: SiteKeys): void {
    const site = { kind: "site" as const, hashKey: keyBytes(hashKey) };
    // The hosts' FastPath keys, which are in the items of their DIPs, derive from `muxKey`.
    for (const { dipId } of this.#sources.dips.all()) this.memberChanged(dipId);
    this.#muxKey = keyBytes(muxKey);
    this.#fastpathKeys.clear();
    this.#mux.replaceGroup("site", [{ ...site, muxKey: this.#muxKey }]);
    this.#common.replaceGroup("site", [site]);
  }

  /** Marks the MUXes after a change of them, or of the AddressPools that choose among them. */
  muxesChanged(): void {
    this.#muxesAreDirty = true;
  }

  vipChanged(id: VipId): void {
    this.#dirtyVips.add(id);
  }

  poolChanged(id: PoolId): void {
    this.#dirtyPools.add(id);
  }

  /** Marks all pools and their members, after a change of the feature level. */
  allChanged(): void {
    for (const { vipId } of this.#sources.objects.allVips()) this.vipChanged(vipId);
    for (const { poolId } of this.#sources.objects.allPools()) this.#dirtyPools.add(poolId);
    for (const { dipId } of this.#sources.dips.all()) this.#dirtyMembers.add(dipId);
  }

  /** Marks the DIP after a change of its pools or of the VIPs that name them. */
  memberChanged(id: DipId): void {
    this.#dirtyMembers.add(id);
  }

  /** Marks the DIP after a change of its host or locator. */
  dipChanged(id: DipId): void {
    for (const { dipId } of this.#sources.dips.withPortDips([id])) this.#dirtyDips.add(dipId);
  }

  /** Marks the host after its registration or removal, or after a change that all its DIPs see. */
  hostChanged(id: HostId): void {
    this.#dirtyHosts.add(id);
  }

  rangesGranted({ vip, protocol, range, count }: RangeBlock, { dipId }: DipRecord): void {
    const vipId = this.#ranges.vipAt(vip);
    if (vipId === undefined) return;
    const host = this.#viewOfDip(dipId);
    for (let at = range; at < range + count; at++) {
      this.#mux.rangePut({ kind: "snat", vipId, protocol, range: at, dipId });
      host?.rangePut({ kind: "range", vipId, vip, protocol, range: at, dipId });
    }
  }

  rangesReleased({ vip, protocol, range, count }: RangeBlock, { dipId }: DipRecord): void {
    const vipId = this.#ranges.vipAt(vip);
    if (vipId === undefined) return;
    const host = this.#viewOfDip(dipId);
    for (let at = range; at < range + count; at++) {
      this.#mux.rangeRemoved({ kind: "snat", vipId, protocol, range: at, dipId });
      host?.rangeRemoved({ kind: "range", vipId, vip, protocol, range: at, dipId });
    }
  }

  /** Updates the placements of the marked VIPs, in steps. Runs first: placements decide which members serve. */
  *placing(): Generator<void, void> {
    if (this.#muxesAreDirty) this.#flushMuxes();
    const { objects, placements, featureLevel } = this.#sources;
    for (const id of this.#dirtyVips) {
      if (placements.update(id)) {
        this.#subnetsAreDirty = true;
        const vip = featureLevel < LEVEL_OF.unroutedMembers ? null : objects.vipById(id);
        for (const { poolId } of vip === null ? [] : objects.poolsNamedBy(vip)) this.poolChanged(poolId);
      }
      yield;
    }
  }

  /**
   * Pools marked since the last flush, or with a marked DIP, whose members may now serve differently. In order of id.
   */
  markedPools(): readonly PoolId[] {
    const pools = new Set(this.#dirtyPools);
    for (const id of this.#dirtyDips) for (const pool of this.#memberOf(id).pools) pools.add(pool);
    return [...pools].sort(byNumber);
  }

  /**
   * Updates the views for everything marked, in steps. Nothing else may be marked meanwhile. Runs after the commands of
   * an entry, and after `placing`.
   */
  *flushing(): Generator<void, void> {
    for (const dip of this.#sources.snat.recalls.takeTouched()) this.#dirtyMembers.add(dip);
    const dirtyVips = this.#dirtyVips;
    const dirtyPools = this.#dirtyPools;
    const dirtyDips = this.#dirtyDips;
    const dirtyMembers = this.#dirtyMembers;
    const dirtyHosts = this.#dirtyHosts;
    if (dirtyVips.size + dirtyPools.size + dirtyDips.size + dirtyMembers.size + dirtyHosts.size === 0) return;
    if (dirtyVips.size > 0) this.#common.replaceGroup("internal", internalVipItems(this.#sources.objects));
    yield* each(drain(dirtyVips), (id) => this.#flushVip(id));
    if (this.#subnetsAreDirty) this.#flushHostMuxes();
    yield* each(drain(dirtyDips), (id) => this.#flushDip(id));
    yield* each(drain(dirtyPools), (id) => this.#flushPool(id));
    for (const id of drain(dirtyHosts)) {
      this.#view(id); // creates the view of a host without DIPs too
      this.#dirtyShared.add(id);
      for (const { dipId } of this.#sources.dips.onHost(this.#sources.hosts.get(id))) dirtyMembers.add(dipId);
    }
    this.#markSameBackends();
    yield* each(drain(dirtyMembers), (id) => this.#flushMember(id));
    yield* each(drain(this.#dirtyShared), (id) => this.#flushShared(id));
    yield* each(drain(this.#dirtyTables), (id) => this.#flushTables(id));
  }

  /** Returns the changes since the last call, with hosts in order of id. */
  takeChanges(): Pick<AppliedBatch, "muxChanges" | "hostChanges"> {
    const hostChanges = new Map<HostId, readonly HostChange[]>();
    const common = this.#common.takeChanges();
    const touched = common.length > 0 ? [...this.#hosts.keys()] : [...this.#touchedHosts];
    for (const id of touched.sort(byNumber)) {
      const own = this.#hosts.get(id)?.takeChanges() ?? [];
      // A new host has seen nothing yet, so it gets all common items.
      const shared = this.#newHosts.has(id) ? this.#commonItems() : common;
      const lists = [shared, own, ...this.#tables.takeChanges(id)].filter((changes) => changes.length > 0);
      if (this.#sources.hosts.get(id) === null)
        for (const byHost of [this.#hosts, this.#fastpathKeys, this.#tables, this.endpoints]) byHost.delete(id);
      // Usually there is one list, shared by many hosts, which is not copied.
      if (lists.length > 0) hostChanges.set(id, lists.length === 1 ? lists[0]! : noChanges.concat(...lists));
    }
    this.#touchedHosts.clear();
    this.#newHosts.clear();
    return { muxChanges: this.#mux.takeChanges(), hostChanges };
  }

  muxItems(): Iterable<MuxItem> {
    return this.#mux.walk(this.#ranges.ofMuxes());
  }

  muxDigest(): string {
    return formatDigest(this.#mux.digest(() => this.#ranges.ofMuxes()));
  }

  /** Returns null when computing the digest needs a pass over the view, for example with `captureMux`. */
  knownMuxDigest(): string | null {
    const known = this.#mux.knownDigest();
    return known === null ? null : formatDigest(known);
  }

  /** Captures the current MUX view at `index`. */
  captureMux(index: LogIndex, images: BeforeImages): ViewCapture<MuxItem> {
    const counted = this.#mux.captureDigest();
    const groups = this.#mux.captureGroups();
    const reading = images.begin();
    const spaces = this.#ranges.spaces();
    function* all(): Generator<Iterable<MuxItem>, void> {
      yield* groups;
      for (const { vipId, space } of spaces) yield rangeItems(vipId, reading.of(space));
    }
    return new ViewCapture({ index, keyOf: muxItemKey, groups: all(), counted, ended: () => reading.end() });
  }

  /**
   * Captures the current view of a host at `index`. Reading it to the end also computes the digest of the items that
   * only this host sees.
   */
  captureHost(id: HostId, index: LogIndex): ViewCapture<HostItem> {
    const items = [...this.hostItems(id)];
    const view = this.#hosts.get(id);
    if (view === undefined) return new ViewCapture({ index, keyOf: hostItemKey, groups: once(items) });
    const alike = this.#sharedDigest(id);
    const counted = view.captureDigest();
    return new ViewCapture({
      index,
      keyOf: hostItemKey,
      groups: once(items),
      counted: (digest) => counted(xorDigests(digest, alike)),
    });
  }

  *hostItems(id: HostId): Iterable<HostItem> {
    const view = this.#hosts.get(id);
    if (view === undefined) return;
    yield* this.#common.walk([]);
    yield* view.walk(this.#ranges.ofHost(id));
    yield* this.#tables.walk(id);
  }

  hostDigest(id: HostId): string {
    const view = this.#hosts.get(id);
    if (view === undefined) return formatDigest(EMPTY_DIGEST);
    return formatDigest(
      xorDigests(
        this.#sharedDigest(id),
        view.digest(() => this.#ranges.ofHost(id)),
      ),
    );
  }

  /** Digest of the items that the host shares with others. */
  #sharedDigest(id: HostId): Digest {
    return xorDigests(
      this.#common.digest(() => []),
      this.#tables.digest(id),
    );
  }

  /**
   * Computes all views from scratch, in steps, after the state was read from a snapshot and before the views are used.
   * Nothing counts as a change.
   */
  *rebuild(site: SiteKeys | null): Generator<void, void> {
    if (site !== null) this.setSite(site);
    const { objects, dips, hosts, placements } = this.#sources;
    this.#flushMuxes();
    this.#common.replaceGroup("internal", internalVipItems(objects));
    yield* this.#rebuildEach(objects.allVips(), PER_STEP, ({ vipId }) => {
      placements.update(vipId);
      this.#flushVip(vipId);
    });
    this.#flushHostMuxes();
    yield* this.#rebuildEach(dips.all(), DIPS_PER_STEP, ({ dipId }) => this.#flushDip(dipId));
    this.#dirtyPools.clear(); // all pools are computed below
    this.#dirtyMembers.clear(); // computed with their hosts
    yield* this.#rebuildEach(objects.allPools(), PER_STEP, ({ poolId }) => this.#flushPool(poolId));
    for (const { hostId } of hosts.all()) {
      const view = this.#view(hostId); // exists for a host without DIPs too
      yield* this.#rebuildEach(dips.onHost(hosts.get(hostId)), DIPS_PER_STEP, (dip) =>
        view.load(`dip/${dip.dipId}`, this.#itemsOf(dip, hostId)),
      );
      this.#flushShared(hostId);
    }
    this.#forgetChanges();
    // Objects and recalls were marked while they were read. The next entry would otherwise compute them again.
    for (const marked of [this.#dirtyVips, this.#dirtyHosts, this.#dirtyShared]) marked.clear();
    this.#sources.snat.recalls.takeTouched();
  }

  *#rebuildEach<Source>(
    sources: Iterable<Source>,
    perStep: number,
    flush: (source: Source) => void,
  ): Generator<void, void> {
    let count = 0;
    for (const source of sources) {
      flush(source);
      if (++count % perStep !== 0) continue;
      this.#forgetChanges();
      yield;
    }
  }

  #forgetChanges(): void {
    for (const id of drain(this.#dirtyTables)) this.#flushTables(id);
    this.#mux.takeChanges();
    this.#common.takeChanges();
    for (const host of this.#touchedHosts) {
      this.#hosts.get(host)?.takeChanges();
      this.#tables.takeChanges(host);
    }
    this.#touchedHosts.clear();
    this.#newHosts.clear();
  }

  #flushMuxes(): void {
    this.#muxesAreDirty = false;
    const { muxes, objects, placements } = this.#sources;
    this.#mux.replaceGroup("mux", muxItems(muxes.all()));
    if (placements.readInputs()) for (const { vipId } of objects.allVips()) this.#dirtyVips.add(vipId);
    this.#flushHostMuxes();
  }

  #flushHostMuxes(): void {
    this.#subnetsAreDirty = false;
    const { muxes, featureLevel, placements } = this.#sources;
    this.#common.replaceGroup("mux", hostMuxItems(muxes, featureLevel, placements));
  }

  #flushVip(id: VipId): void {
    const vip = this.#sources.objects.vipById(id);
    const address = vip?.active?.address;
    const shown = this.#ranges.addressOf(id);
    assert(address === undefined || shown === undefined || address === shown, "the address of a VIP never changes");
    if (shown !== undefined && address === undefined) {
      this.#ranges.visit(shown, (block, dip) => this.rangesReleased(block, dip));
      this.#ranges.hide(id, shown);
    }
    const placed = this.#sources.placements.of(id);
    this.#mux.replaceGroup(`vip/${id}`, vip === null ? [] : vipItems(this.#sources, vip, placed));
    if (shown === undefined && address !== undefined) {
      this.#ranges.show(id, address);
      this.#ranges.visit(address, (block, dip) => this.rangesGranted(block, dip));
    }
  }

  #flushDip(id: DipId): void {
    const dip = this.#sources.dips.must(id);
    this.#mux.replaceGroup(`dip/${id}`, dipItems(dip));
    const member = this.#memberOf(id);
    for (const pool of member.pools) this.#dirtyPools.add(pool);
    for (const pool of this.#sources.tables.poolsOf(id)) this.#dirtyPools.add(pool);
    for (const pool of this.#sources.drains.poolsLeftBy(member.dipId)) this.#dirtyPools.add(pool);
    this.#dirtyMembers.add(id);
    for (const partner of mirrorPartners(this.#sources, dip)) this.#dirtyMembers.add(partner);
    const shown = this.#shownHosts.get(id) ?? null;
    if (shown === dip.hostId) return;
    if (shown !== null) {
      this.endpoints.set(shown, id, 0);
      this.#view(shown).replaceGroup(`dip/${id}`, []);
      this.#dirtyShared.add(shown);
      for (const item of this.#ranges.ofDip(id)) this.#view(shown).rangeRemoved(item);
    }
    if (dip.hostId === null) this.#shownHosts.delete(id);
    else {
      this.#shownHosts.set(id, dip.hostId);
      for (const item of this.#ranges.ofDip(id)) this.#view(dip.hostId).rangePut(item);
    }
  }

  #flushPool(id: PoolId): void {
    const pool = this.#sources.objects.poolById(id);
    this.#mux.replaceGroup(`pool/${id}`, pool === null ? [] : poolItems(this.#sources, pool));
    this.#dirtyTables.add(id);
  }

  #flushTables(id: PoolId): void {
    const { objects, dips } = this.#sources;
    const pool = objects.poolById(id);
    const items = pool === null ? [] : tableItems(this.#sources, pool);
    const hosts = new Set<HostId>();
    if (pool !== null && items.length > 0)
      for (const dip of tableReaders(this.#sources, pool)) {
        const { hostId } = dips.must(dip);
        if (hostId !== null) hosts.add(hostId);
      }
    for (const host of this.#tables.replace(id, items, hosts)) this.#view(host);
  }

  /** Marks the DIPs that share a backend with a marked DIP (its own, port and carrier DIPs) if they depend on it. */
  #markSameBackends(): void {
    const { dips } = this.#sources;
    for (const portDip of dips.portDips())
      if (this.#dirtyMembers.has(portDip.dipId)) this.#dirtyMembers.add(dips.backendOf(portDip).dipId);
    for (const portDip of dips.portDips())
      if (this.#dirtyMembers.has(dips.backendOf(portDip).dipId)) this.#dirtyMembers.add(portDip.dipId);
    for (const { dipId } of dips.carriers())
      if (this.#dirtyMembers.has(this.#memberOf(dipId).dipId)) this.#dirtyMembers.add(dipId);
  }

  #memberOf(id: DipId): DipRecord {
    return this.#sources.dips.must(id).member ?? this.#sources.dips.must(id);
  }

  /** Updates the items about the DIP in its host's view. */
  #flushMember(id: DipId): void {
    const dip = this.#sources.dips.must(id);
    const { hostId } = dip;
    if (hostId === null) return;
    this.#view(hostId).replaceGroup(`dip/${id}`, this.#itemsOf(dip, hostId));
    this.#dirtyShared.add(hostId); // its security groups
  }

  #itemsOf(dip: DipRecord, host: HostId): DipItems {
    const items = hostDipItems(this.#sources, this.#memberRows, dip, this.#fastpathKey(host));
    this.endpoints.set(host, dip.dipId, items.endpointCount);
    return items;
  }

  /** Updates the items that the host's DIPs share. */
  #flushShared(id: HostId): void {
    const dips = this.#sources.dips.onHost(this.#sources.hosts.get(id));
    this.#view(id).replaceGroup("shared", hostSharedItems(this.#sources, dips));
  }

  #fastpathKey(id: HostId): Uint8Array | null {
    const muxKey = this.#muxKey;
    return muxKey === null ? null : this.#fastpathKeys.getOrInsertComputed(id, () => fastpathHostKey(muxKey, id));
  }

  /** Returns the view of a host whose items change, and creates it if it is new. */
  #view(id: HostId): View<HostItem> {
    this.#touchedHosts.add(id);
    let view = this.#hosts.get(id);
    if (view === undefined) {
      view = new View<HostItem>(hostItemKey, false); // four of five replicas do not serve the host and need no digest
      this.#hosts.set(id, view);
      this.#newHosts.add(id);
    }
    return view;
  }

  #viewOfDip(id: DipId): View<HostItem> | null {
    const host = this.#shownHosts.get(id);
    return host === undefined ? null : this.#view(host);
  }

  #commonItems(): readonly HostChange[] {
    return [...this.#common.walkInOrder()].map((item) => ({ op: "upsert", item }));
  }
}

const noChanges: readonly HostChange[] = [];

function* once<Item>(items: Iterable<Item>): Generator<Iterable<Item>, void> {
  yield items;
}
