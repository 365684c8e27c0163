/**
 * Owners of Maglev slots. For each pool in which a DIP of this host has or had slots, the host keeps the current and
 * earlier Maglev tables of the MUXes, newest first. The owners of a flow are the members that have its slot in these
 * tables, each once. Fallbacks from the newest table fill the rest of the list (`fallbacks.ts`).
 *
 *     VIP:port -> rule -> pool, distribution -> hash -> slot -> owners, newest first -> their locators, eight at most
 *
 * Invariants
 * (S1) Owners and their order depend only on the items and the site's hash key, so hosts with the same view agree.
 * (S2) All tables together have at most `tableSlots` slots. Above this limit, the pool with the most tables drops its
 *      oldest one. The newest table of a pool is never dropped, and no table is refused.
 *
 * Tables are built between packets, a few per tick. If a packet needs a table earlier, it is built at once.
 */
import type { PoolId } from "../../../lib/core/brands.js";
import { hasPort } from "../../../lib/core/rule-ports.js";
import { CANDIDATES_MAX, listCandidates } from "../../../lib/dataplane/candidates.js";
import type { HostOwnerItem, HostRuleItem, HostTableItem } from "../../../lib/dataplane/host-items.js";
import type { PoolMember } from "../../../lib/dataplane/host-probe.js";
import type { HostLayout } from "../../../lib/dataplane/layouts.js";
import { buildMaglevTable, maglevMember, maglevSize, type MaglevTable } from "../../../lib/dataplane/maglev.js";
import type { Dispatch } from "../../../lib/dataplane/mux-items.js";
import { RecordTable } from "../../../lib/dataplane/record-table.js";
import { TokenBucket } from "../../../lib/dataplane/token-bucket.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { type Addresses, NO_ADDRESS } from "./addresses.js";
import { RangeIndex } from "./range-index.js";
import { Fallbacks } from "./fallbacks.js";

/** Maximum number of locators that a segment without state visits, and of the owners and fallbacks at them. */
export const LOCATORS_MAX = 8;
const OWNERS_MAX = 32;

/**
 * Maximum number of segments of one pool forwarded per second. More than this is a flood and not moved flows, and hosts
 * must not multiply a flood by eight.
 */
const PASSES_PER_SECOND = 50_000;

/** Maximum number of slots built in one tick, which takes about 3 ms. */
const SLOTS_PER_TICK = 262_144;

/** Longest usual time in ms between the arrival of a table at this host and at a MUX, in either order. */
const SKEW_MS = 3_000;

/** Wildcard for the pool id in the key of a locator. Real pool ids begin with 1. */
const ANY_POOL = 0;

interface KnownTable {
  readonly item: HostTableItem;
  /** Time in ms at which the table arrived at this host. */
  readonly sinceMs: number;
  /** The Maglev table; null: not built yet. */
  built: MaglevTable | null;
  fallbacks: Fallbacks | null;
}

interface OwnedPool {
  readonly poolId: PoolId;
  /** Tables of the pool, newest first. */
  readonly tables: KnownTable[];
  readonly passes: TokenBucket;
}

export class SlotOwners {
  /** Result of the last `lookUp`: DIP ids of the slot's owners, newest first. `addFallbacks` appends to it. */
  readonly owners = new Int32Array(OWNERS_MAX);
  /** Look-ups that had to leave out owners. `forgotten`: tables, rules and owners that had no room (S2). */
  overflowed = 0;
  forgotten = 0;
  readonly #addresses: Addresses;
  readonly #slotsMax: number;
  readonly #pools = new Map<PoolId, OwnedPool>();
  readonly #rules: RecordTable;
  readonly #ranges = new RangeIndex();
  readonly #ruleItems: (HostRuleItem | undefined)[] = [];
  readonly #distribution: Uint8Array;
  /** Records by pool and DIP. */
  readonly #members: RecordTable;
  readonly #locator: Int32Array;
  readonly #isDown: Uint8Array;
  /** Connection limit of each member; 0: no limit. */
  readonly #maxConnections: Uint32Array;
  readonly #candidates = new Int32Array(CANDIDATES_MAX);
  /** Records by locator and pool, with the number of their owners. */
  readonly #locators: RecordTable;
  readonly #uses: Uint32Array;
  /** Members that this host has reported as down to MUXes, which avoid them without a Manager. */
  #avoided: readonly PoolMember[] = [];
  /** Arguments of the current `choose`. */
  #choosing = ANY_POOL;
  #accepts: (dipId: number) => boolean = () => false;
  #slots = 0;
  #hasUnbuilt = false;

  constructor(layout: HostLayout, addresses: Addresses) {
    this.#addresses = addresses;
    this.#slotsMax = layout.tableSlots;
    this.#rules = new RecordTable(layout.rules);
    this.#distribution = new Uint8Array(layout.rules);
    this.#members = new RecordTable(layout.owners);
    this.#locator = new Int32Array(layout.owners);
    this.#isDown = new Uint8Array(layout.owners);
    this.#maxConnections = new Uint32Array(layout.owners);
    this.#locators = new RecordTable(2 * layout.owners);
    this.#uses = new Uint32Array(2 * layout.owners);
  }

  // ---- look-ups for packets ----

  /** Rule for this port or a range with it, or the all-port rule if `port` is 0; else `NOT_FOUND`. */
  findRule(vip: number, port: number, protocol: number): number {
    const ofUdp = protocol === PROTOCOL_UDP && port !== 0 ? 1 : 0;
    const beginning = this.#rules.find(vip, port, ofUdp);
    if (beginning === NOT_FOUND)
      for (const range of this.#ranges.of(vip, ofUdp)) if (hasPort(range, port)) return range.record;
    return beginning;
  }

  distribution(rule: number): number {
    return this.#distribution[rule]!; // the rule is in use
  }

  poolId(rule: number): PoolId {
    return this.#ruleItems[rule]!.poolId; // the rule is in use
  }

  /** Returns how the rule dispatches connections. Undefined: by the hash alone, or `rule` is `NOT_FOUND`. */
  dispatchOf(rule: number): Dispatch | undefined {
    return rule === NOT_FOUND ? undefined : this.#ruleItems[rule]!.dispatch; // the rule is in use
  }

  /** Returns how long the rule's clients are sticky, in s. 0: they are not, or `rule` is `NOT_FOUND`. */
  affinitySecondsOf(rule: number): number {
    return this.#ruleItems[rule]?.affinitySeconds ?? 0;
  }

  /** True if some rule has sticky clients. Examines all rules. */
  get hasAffinity(): boolean {
    return this.#ruleItems.some((item) => item?.affinitySeconds !== undefined);
  }

  /** True if MUXes put a backend tag on the rule's SYNs, and with sticky clients also on its datagrams. */
  usesTags(rule: number): boolean {
    return this.dispatchOf(rule) !== undefined || this.affinitySecondsOf(rule) > 0;
  }

  /** Returns the member's connection limit, or Infinity. */
  maxConnections(poolId: PoolId, dipId: number): number {
    return this.#maxConnections[this.#members.find(poolId, dipId)] || Infinity;
  }

  /** Writes the owners of the hash's slot to `owners`, and returns their number. */
  lookUp(poolId: PoolId, hash: number): number {
    const pool = this.#pools.get(poolId);
    if (pool === undefined) return 0;
    let count = 0;
    for (let at = 0; at < pool.tables.length; at++) {
      const owner = maglevMember(this.#built(pool, pool.tables[at]!), hash); // at < length
      if (owner === 0 || this.indexOf(owner, count) >= 0 || this.locatorOf(poolId, owner) === NO_ADDRESS) continue;
      this.owners[count++] = owner; // a typed array ignores writes beyond its end
    }
    const reached = this.#withinReach(poolId, Math.min(count, OWNERS_MAX));
    if (reached < count) this.overflowed++;
    return reached;
  }

  /**
   * Adds the fallbacks of the hash's slot behind its `count` owners, and returns the number of both. The candidates of
   * a rule that dispatches come first.
   */
  addFallbacks(rule: number, hash: number, count: number): number {
    const pool = this.#pools.get(this.poolId(rule));
    if (pool === undefined) return count;
    const newest = pool.tables[0]!; // a pool has a table
    const { slots, dipIds } = this.#built(pool, newest);
    const candidates = this.dispatchOf(rule) === undefined ? 0 : listCandidates(slots, dipIds, hash, this.#candidates);
    // The first fallback precedes the candidates. It is the owner in the view of hosts that have left out this one.
    let end = candidates === 0 ? count : Math.min(count + 1, fallbacksOf(newest).append(hash, this.owners, count));
    for (let at = 0; at < candidates && end < OWNERS_MAX; at++)
      if (this.indexOf(this.#candidates[at]!, end) < 0) this.owners[end++] = this.#candidates[at]!;
    return this.#withinReach(pool.poolId, fallbacksOf(newest).append(hash, this.owners, end));
  }

  /** Returns how many of the first `count` of `owners` come before the ninth locator. One visit serves a locator. */
  #withinReach(poolId: PoolId, count: number): number {
    if (count <= LOCATORS_MAX) return count;
    for (let at = 0, locators = 0; at < count; at++) {
      const isNew = this.indexOfLocator(poolId, this.locatorOf(poolId, this.owners[at]!), at) < 0; // at < count
      if (isNew && ++locators > LOCATORS_MAX) return at;
    }
    return count;
  }

  /** Newest Maglev table of the rule's pool, or null. */
  newestTable(rule: number): MaglevTable | null {
    const pool = this.#pools.get(this.poolId(rule));
    return pool === undefined ? null : this.#built(pool, pool.tables[0]!); // a pool has a table
  }

  /**
   * Returns the member for a new flow of the rule, among those for which `accepts` is true: the slot's owner, or else
   * the first fallback. If there is none, the MUX has an older table, so it returns the newest former owner, or 0.
   */
  choose(rule: number, hash: number, accepts: (dipId: number) => boolean): number {
    const poolId = this.poolId(rule);
    const pool = this.#pools.get(poolId);
    if (pool === undefined) return 0;
    const newest = pool.tables[0]!; // a pool has a table
    this.#choosing = poolId;
    this.#accepts = accepts;
    const owner = maglevMember(this.#built(pool, newest), hash);
    if (this.#mayChoose(owner)) return owner;
    const fallback = fallbacksOf(newest).first(hash, this.#mayChoose);
    if (fallback !== 0) return fallback;
    const count = this.lookUp(poolId, hash);
    for (let at = 0; at < count; at++) if (accepts(this.owners[at]!)) return this.owners[at]!; // at < count
    return 0;
  }

  readonly #mayChoose = (dipId: number): boolean => this.#accepts(dipId) && !this.isAvoided(this.#choosing, dipId);

  /** True if the DIP accepts new flows of the rule. */
  serves(rule: number, dipId: number): boolean {
    return this.newestTable(rule)?.dipIds.includes(dipId) === true && !this.isAvoided(this.poolId(rule), dipId);
  }

  isAvoided(poolId: number, dipId: number): boolean {
    for (let at = 0; at < this.#avoided.length; at++) {
      const member = this.#avoided[at]!; // at < length
      if (member.dipId === dipId && member.poolId === poolId) return true;
    }
    return false;
  }

  /** True if MUXes move the member's flows of datagrams to others. Known only where members share a locator. */
  isDown(poolId: PoolId, dipId: number): boolean {
    const record = this.#members.find(poolId, dipId);
    return (record !== NOT_FOUND && this.#isDown[record] === 1) || this.isAvoided(poolId, dipId);
  }

  /** True if, at `atMs`, MUXes and this host may have had different tables of the pool. */
  wasChanging(poolId: PoolId, atMs: number): boolean {
    return this.#pools.get(poolId)?.tables.some(({ sinceMs }) => Math.abs(atMs - sinceMs) < SKEW_MS) === true;
  }

  /** True if several DIPs may have flows of the pool. */
  isShared(poolId: PoolId): boolean {
    const tables = this.#pools.get(poolId)?.tables;
    return tables !== undefined && (tables.length > 1 || tables[0]!.item.members.length > 1); // a pool has a table
  }

  /**
   * True if one more segment of the pool may be forwarded now. Each pool has its own limit, so that a flood in one does
   * not affect others.
   */
  mayPass(poolId: PoolId, nowMs: number): boolean {
    return this.#pools.get(poolId)?.passes.take(nowMs) ?? false;
  }

  /** Index of the DIP among the first `count` of `owners`, or -1. */
  indexOf(dipId: number, count: number): number {
    for (let at = 0; at < count; at++) if (this.owners[at] === dipId) return at;
    return -1;
  }

  /** Index of the first DIP with this locator among the first `count` of `owners`, or -1. */
  indexOfLocator(poolId: PoolId, locator: number, count: number): number {
    for (let at = 0; at < count; at++) if (this.locatorOf(poolId, this.owners[at]!) === locator) return at;
    return -1;
  }

  /** Locator of the DIP; `NO_ADDRESS` if it owns no slot of this pool, or if no host runs it. */
  locatorOf(poolId: PoolId, dipId: number): number {
    const record = this.#members.find(poolId, dipId);
    return record === NOT_FOUND ? NO_ADDRESS : this.#locator[record]!;
  }

  /** True if an owner of the pool has this locator. Without a pool: an owner of any. */
  hasOwnerAt(locator: number, poolId: number = ANY_POOL): boolean {
    return this.#locators.find(locator, poolId) !== NOT_FOUND;
  }

  // ---- changes of the tables ----

  /** Sets the members that MUXes avoid. Returns true if the set has changed. */
  avoid(members: readonly PoolMember[]): boolean {
    if (members === this.#avoided) return false;
    const isSame =
      members.length === this.#avoided.length && members.every(({ poolId, dipId }) => this.isAvoided(poolId, dipId));
    this.#avoided = members;
    return !isSame;
  }

  putRule(item: HostRuleItem): void {
    const vip = this.#addresses.take(item.vip);
    const record = vip === NO_ADDRESS ? NOT_FOUND : this.#rules.upsert(vip, item.port, item.udp === true ? 1 : 0);
    if (record === NOT_FOUND) {
      if (vip !== NO_ADDRESS) this.#addresses.release(vip);
      this.forgotten++;
      return;
    }
    if (this.#ruleItems[record] !== undefined) this.#addresses.release(vip); // the record already holds a reference
    this.#ruleItems[record] = item;
    const { port, endPort, udp } = item;
    this.#ranges.remove(vip, udp ? 1 : 0, record);
    if (endPort !== undefined) this.#ranges.add(vip, udp ? 1 : 0, { record, port, endPort });
    this.#distribution[record] = item.distribution ?? 0;
  }

  removeRule(item: HostRuleItem): void {
    const vip = this.#addresses.find(item.vip);
    const record = vip === NO_ADDRESS ? NOT_FOUND : this.#rules.find(vip, item.port, item.udp === true ? 1 : 0);
    if (record === NOT_FOUND || this.#ruleItems[record]?.poolId !== item.poolId) return;
    this.#ruleItems[record] = undefined;
    this.#rules.remove(record);
    this.#ranges.remove(vip, item.udp ? 1 : 0, record);
    this.#addresses.release(vip);
  }

  putTable(item: HostTableItem, nowMs: number): void {
    const pool = this.#pools.getOrInsertComputed(item.poolId, () => {
      return { poolId: item.poolId, tables: [], passes: new TokenBucket(PASSES_PER_SECOND, PASSES_PER_SECOND) };
    });
    const at = pool.tables.findIndex((other) => other.item.revision < item.revision);
    pool.tables.splice(at < 0 ? pool.tables.length : at, 0, { item, sinceMs: nowMs, built: null, fallbacks: null });
    this.#hasUnbuilt = true;
  }

  removeTable({ poolId, revision }: HostTableItem): void {
    const pool = this.#pools.get(poolId);
    const at = pool?.tables.findIndex(({ item }) => item.revision === revision) ?? -1;
    if (pool === undefined || at < 0) return;
    this.#take(pool, at);
    if (pool.tables.length === 0) this.#pools.delete(poolId);
  }

  putOwner({ poolId, dipId, locator, down, maxConnections = 0 }: HostOwnerItem): void {
    const address = this.#addresses.take(locator);
    if (address === NO_ADDRESS) return;
    const record = this.#members.upsert(poolId, dipId);
    if (record === NOT_FOUND) {
      this.#addresses.release(address);
      this.forgotten++;
      return;
    }
    this.#locator[record] = address;
    this.#maxConnections[record] = maxConnections;
    this.#isDown[record] = down === true ? 1 : 0;
    for (const pool of [poolId, ANY_POOL]) this.#uses[this.#locators.upsert(address, pool)]!++; // two records per owner
  }

  removeOwner({ poolId, dipId }: HostOwnerItem): void {
    const record = this.#members.find(poolId, dipId);
    if (record === NOT_FOUND) return;
    const address = this.#locator[record]!;
    for (const pool of [poolId, ANY_POOL]) {
      const reached = this.#locators.find(address, pool);
      if (--this.#uses[reached]! === 0) this.#locators.remove(reached);
    }
    this.#members.remove(record);
    this.#addresses.release(address);
  }

  /** Builds some of the tables that are not built yet. */
  tick(): void {
    if (!this.#hasUnbuilt) return;
    let budget = SLOTS_PER_TICK;
    for (const pool of this.#pools.values()) {
      for (let at = 0; at < pool.tables.length; at++) {
        const table = pool.tables[at]!; // building may remove tables from the end (S2)
        if (table.built !== null) continue;
        if (budget <= 0) return;
        budget -= this.#built(pool, table).slots.length;
      }
    }
    this.#hasUnbuilt = false;
  }

  get tableCount(): number {
    return [...this.#pools.values()].reduce((count, { tables }) => count + tables.length, 0);
  }

  #built(pool: OwnedPool, table: KnownTable): MaglevTable {
    if (table.built !== null) return table.built;
    const { maxMembers, members } = table.item;
    table.built = buildMaglevTable(maglevSize(maxMembers), members);
    this.#slots += table.built.slots.length;
    while (this.#slots > this.#slotsMax && this.#forgetOldest(pool)) this.forgotten++;
    return table.built;
  }

  /**
   * Drops the oldest table of the pool with the most tables; `preferred` comes first among equals (S2). False: no pool
   * has more than one.
   */
  #forgetOldest(preferred: OwnedPool): boolean {
    let most = preferred;
    for (const pool of this.#pools.values()) if (pool.tables.length > most.tables.length) most = pool;
    if (most.tables.length < 2) return false;
    this.#take(most, most.tables.length - 1);
    return true;
  }

  #take(pool: OwnedPool, at: number): void {
    this.#slots -= pool.tables.splice(at, 1)[0]?.built?.slots.length ?? 0;
  }
}

/** Returns the table's fallbacks, and creates them on first use. The table must be built. */
const fallbacksOf = (table: KnownTable): Fallbacks =>
  (table.fallbacks ??= new Fallbacks(
    maglevSize(table.item.maxMembers),
    table.item.members,
    OWNERS_MAX,
    table.built?.slots,
  ));
