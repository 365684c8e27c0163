/**
 * The tables of a MUX: implements `Tables` and stores items of the control plane in typed arrays. All checks that can
 * fail come first, so a delta is in force as a whole or not at all (D1).
 */
import { assertNever } from "../../lib/core/assert.js";
import type { LogIndex } from "../../lib/core/brands.js";
import type { ApplyResult, TableDelta, Tables } from "../../lib/dataplane/contract.js";
import {
  DISTRIBUTION_FIVE_TUPLE,
  distributionPorts,
  distributionProtocol,
  FlowHasher,
} from "../../lib/dataplane/flow-hash.js";
import { RANGE_SHIFT, type MuxLayout } from "../../lib/dataplane/layouts.js";
import { maglevSize } from "../../lib/dataplane/maglev.js";
import {
  type ActiveMember,
  type MuxChange,
  type MuxItem,
  type MuxPoolItem,
  muxStoreKey,
  muxStoreKeyOf,
  type VipAnswers,
} from "../../lib/dataplane/mux-items.js";
import { ProjectionStore, type PlanStep } from "../../lib/dataplane/projection-store.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { addressWords, isIpv4Words } from "../../lib/packet/address-words.js";
import type { PacketHeader } from "../../lib/packet/header.js";
import { DipByPort } from "./dip-by-port.js";
import { DipLocators } from "./dip-locators.js";
import { MemberLoads } from "./dispatch/member-loads.js";
import { SynCache } from "./dispatch/syn-cache.js";
import { Floods } from "./floods.js";
import type { FlowTable } from "./flow-table.js";
import { type CutOff, type HostHealth, EffectivePools } from "./effective-pools.js";
import { KernelBalancer } from "./offload/kernel-balancer.js";
import type { KernelTables } from "./offload/kernel-tables.js";
import { MemberTable } from "./members.js";
import { PeerTable } from "./peer-table.js";
import { PoolTable } from "./pool-table.js";
import { RuleTable } from "./rule-table.js";
import { StickTable } from "./stick-table.js";
import { VipTable } from "./vip-table.js";

export class MuxTables implements Tables<MuxItem, MuxChange> {
  readonly vips: VipTable;
  readonly rules: RuleTable;
  readonly pools = new PoolTable();
  readonly dips: DipLocators;
  /** Port ranges that DIPs own for SNAT. */
  readonly snat: DipByPort;
  /** Ports of inbound NAT. */
  readonly nats: DipByPort;
  readonly members: MemberTable;
  readonly loads: MemberLoads;
  readonly synCache: SynCache;
  readonly sticky: StickTable;
  readonly floods: Floods;
  readonly peers = new PeerTable();
  /** Settings for the MUX's own answers (`own-answers.ts`), by id of an announced VIP. */
  readonly answers = new Map<number, VipAnswers>();
  /** Null until the site's hash key is known. No packet is processed before. */
  hasher: FlowHasher | null = null;
  /** Master key of FastPath. Null: the site has none. */
  muxKey: Uint8Array | null = null;
  /**
   * Incremented when redirected flows may have to go elsewhere. `movedDips` has the DIPs that moved or ended, until
   * FastPath reads them.
   */
  endsGeneration = 0;
  readonly movedDips = new Set<number>();
  /** Called before the tables change. */
  beforeChange: () => void = () => undefined;
  /** Tables for the kernel's program. Null: the kernel forwards nothing by itself. */
  readonly balancer: KernelBalancer | null;
  readonly #layout: MuxLayout;
  /** False if this MUX has no IPv6 outer source. IPv6 locators are then unsupported. */
  readonly #options: { readonly hasIpv6Locators: boolean };
  readonly #kernel: KernelTables | null;
  readonly #flows: Pick<FlowTable, "idleClass" | "clear">;
  readonly #store = new ProjectionStore<MuxItem>(muxStoreKey, muxStoreKeyOf);
  readonly #effective = new EffectivePools((dipId) => this.dips.hostIds[this.dips.find(dipId)] ?? 0);
  #index = 0 as LogIndex;
  #generation = 0;

  /** `flows` supplies the class of a rule's idle time. `kernel` is null if the kernel forwards nothing by itself. */
  constructor(
    layout: MuxLayout,
    flows: Pick<FlowTable, "idleClass" | "clear">,
    options: { readonly hasIpv6Locators: boolean } = { hasIpv6Locators: true },
    kernel: KernelTables | null = null,
  ) {
    this.#kernel = kernel;
    this.balancer = kernel === null ? null : new KernelBalancer(kernel.memory);
    this.#options = options;
    this.#layout = layout;
    this.#flows = flows;
    this.vips = new VipTable(layout.vips, kernel);
    this.rules = new RuleTable(layout.rules);
    this.dips = new DipLocators(layout.dips, kernel);
    this.snat = new DipByPort(layout.snatRanges, RANGE_SHIFT);
    this.nats = new DipByPort(layout.nats);
    this.members = new MemberTable(layout.members, kernel);
    this.loads = new MemberLoads(layout.members, kernel?.memory);
    this.synCache = new SynCache(this.loads, kernel?.memory);
    this.sticky = new StickTable(this.members, this.loads, kernel?.memory);
    this.floods = new Floods(this.vips, kernel);
  }

  /** Returns the hash that selects a flow's slot in the Maglev table of its rule. `hash`: the five-tuple hash. */
  slotHash(header: PacketHeader, rule: number, ports: number, hash: number): number {
    const mode = this.rules.distribution(rule);
    if (mode === DISTRIBUTION_FIVE_TUPLE) return hash;
    const protocol = distributionProtocol(header.protocol, mode);
    return this.hasher!.header(header, distributionPorts(ports, mode), protocol, mode);
  }

  /** Returns the client's member from the stick table. `NOT_FOUND`: it has none, or the rule is not sticky. */
  stickyMember(rule: number, slotHash: number): number {
    return this.rules.sticks(rule) ? this.sticky.memberOf(this.rules.pool(rule).poolId, slotHash) : NOT_FOUND;
  }

  /** Returns the member for a flow that is not dispatched, or `NOT_FOUND`. */
  memberByHash(rule: number, slotHash: number): number {
    const sticky = this.stickyMember(rule, slotHash);
    return sticky === NOT_FOUND ? this.rules.pool(rule).select(slotHash) : sticky;
  }

  /** Returns the member for a connection to a rule that dispatches. Slow start does not apply to a sticky client. */
  dispatchedMember(rule: number, slotHash: number, counts: boolean): number {
    const sticky = this.stickyMember(rule, slotHash);
    const ruleBit = this.rules.ruleBits[rule]!; // a rule in use
    const stays = sticky !== NOT_FOUND && !this.loads.isAvoided(sticky, ruleBit);
    return stays ? sticky : this.loads.choose(this.rules.pool(rule), slotHash, ruleBit, counts);
  }

  /** Returns a member for the DIP that belongs to no pool. `NOT_FOUND`: the DIP is unknown, or no slot is free. */
  pinnedMember(dipId: number): number {
    const dipSlot = this.dips.find(dipId);
    return dipSlot === NOT_FOUND ? NOT_FOUND : this.members.pin(dipId, dipSlot);
  }

  apply(delta: TableDelta<MuxItem, MuxChange>, index: LogIndex): ApplyResult {
    const steps = this.#store.plan(delta);
    if (!steps.every((step) => step.after === null || isSupported(step.after, this.#options.hasIpv6Locators)))
      return "unsupported";
    if (!this.#fits(steps)) return "full";
    this.beforeChange();
    // SNAT ranges are independent of each other, and change too often to suspend the kernel's drops each time.
    const kernel = steps.every(({ before, after }) => (before ?? after)?.kind === "snat") ? null : this.#kernel;
    kernel?.beginChange();
    // Removals come first, because a VIP's address may pass to another VIP within one delta.
    for (const { before, after } of steps) if (before !== null) this.#take(before, after);
    for (const { before, after } of steps) if (after !== null) this.#put(after, before);
    if (this.#effective.hasFindings && steps.some(({ after }) => after?.kind === "dip"))
      this.#putAgain(this.#effective.outdated());
    else if (steps.some(({ before }) => before?.kind === "pool")) this.#releaseSilent();
    kernel?.endChange();
    this.#store.commit(steps);
    this.#index = index;
    this.#generation++;
    return "in-force";
  }

  /** Applies the host health that this MUX has collected itself. Returns the number of pools that change. */
  useHealth(health: HostHealth): number {
    this.#effective.health = health;
    const pools = this.#effective.outdated();
    if (pools.length > 0) this.beforeChange();
    this.#kernel?.beginChange();
    this.#putAgain(pools);
    this.#kernel?.endChange();
    return pools.length;
  }

  get cutOff(): CutOff {
    return this.#effective.cutOff;
  }

  termOf(poolId: number): ActiveMember | null {
    return this.#effective.termOf(poolId);
  }

  #putAgain(pools: readonly MuxPoolItem[]): void {
    for (const pool of pools) this.#put(pool, null);
    this.#releaseSilent();
  }

  /** Call with every tick. */
  tick(now: number): void {
    this.loads.tick(now);
    this.synCache.tick(now);
    this.sticky.tick(now);
    this.floods.tick(now);
    this.rules.tick(now, (vipId, protocol, port) => this.balancer?.settleRule(vipId, protocol, port));
  }

  /** Unbinds UDP flows from members that get no new flows and whose host is silent. Busy flows would never expire. */
  #releaseSilent(): void {
    const { silentHosts } = this.#effective.health;
    if (silentHosts.size === 0) return;
    const takesFlows = (poolId: number, member: number): boolean => this.pools.takesFlows(poolId, member);
    this.dips.visitHosts((hostId, slot) => {
      if (silentHosts.has(hostId)) this.members.releaseResting(this.dips.dipId(slot), takesFlows);
    });
  }

  /**
   * Prepares a view that is still arriving. `items` is one list that grows, and `apply` receives the same list in the
   * end. Does all work that has no effect on packets: it compares items and, while nothing is in force yet, stores
   * them. Only the site's hash key waits for `apply`, since no packet is processed without it.
   */
  stage(items: readonly MuxItem[]): void {
    this.#store.compare(items);
    if (this.#index !== 0 || this.hasher !== null) return;
    const steps = this.#store.additions().filter(({ after }) => after !== null && after.kind !== "site");
    const isSound = steps.every(({ after }) => after === null || isSupported(after, this.#options.hasIpv6Locators));
    if (!isSound || !this.#fits(steps)) return; // `apply` reports the problem
    for (const { after } of steps) if (after !== null) this.#put(after, null);
    this.#store.commitAhead(steps);
  }

  #fits(steps: readonly PlanStep<MuxItem>[]): boolean {
    const count = (kind: MuxItem["kind"]): number => this.#store.countAfter(kind, steps);
    return (
      count("vip") <= this.#layout.vips &&
      count("rule") <= this.#layout.rules &&
      count("pool") <= this.#layout.pools &&
      count("dip") <= this.#layout.dips &&
      count("snat") <= this.#layout.snatRanges &&
      count("nat") <= this.#layout.nats &&
      this.#membersAfter(steps) <= this.#layout.members
    );
  }

  #membersAfter(steps: readonly PlanStep<MuxItem>[]): number {
    let count = this.members.size;
    for (const { before, after } of steps) {
      if (before?.kind === "pool") count -= before.members.length;
      if (after?.kind === "pool") count += after.members.length;
    }
    return count;
  }

  /**
   * Removes what `before` has stored, unless `after` has the same key and will overwrite it in place. Members leave
   * their pools in any case: others may need their room.
   */
  #take(before: MuxItem, after: MuxItem | null): void {
    switch (before.kind) {
      case "vip":
        this.balancer?.vips.remove(addressWords(before.address)!); // supported items have valid addresses
        this.vips.unlinkAddress(before.vipId);
        this.answers.delete(before.vipId);
        if (after === null) this.vips.remove(before.vipId);
        return;
      case "rule":
        if (after !== null) return;
        this.balancer?.removeRule(before);
        this.rules.remove(before, this.pools);
        return;
      case "nat":
        if (after !== null) return;
        this.balancer?.removeNat(before);
        this.nats.remove(before.vipId, before.protocol, before.port);
        return;
      case "pool":
        this.members.takePool(before, after?.kind === "pool" ? after : null);
        if (after !== null) return;
        this.#effective.remove(before.poolId);
        this.balancer?.removePool(before.poolId);
        this.loads.removePool(before.poolId);
        this.sticky.removePool(before.poolId);
        this.pools.remove(before.poolId);
        return;
      case "dip":
        if (after !== null) return;
        this.#ended(before.dipId);
        this.balancer?.removeDip(before.dipId);
        this.dips.remove(before.dipId);
        this.members.dipRemoved(before.dipId);
        return;
      case "snat":
        if (after !== null) return;
        this.balancer?.removeRange(before);
        this.snat.remove(before.vipId, before.protocol, before.range);
        return;
      case "mux":
        this.peers.remove(before);
        return;
      case "site":
        this.balancer?.setKey(null);
        this.hasher = null;
        this.muxKey = null;
        return;
      default:
        assertNever(before);
    }
  }

  /** Clears the pool's SYN cache entries, which missed all packets while least connections was off. */
  #countAnew(poolId: number): void {
    this.synCache.forget((member) => this.members.poolId(member) === poolId);
  }

  #put(item: MuxItem, before: MuxItem | null): void {
    switch (item.kind) {
      case "vip":
        // supported items have valid addresses
        this.vips.put(item.vipId, addressWords(item.address)!, item.weight ?? 0, item.tenantTag);
        this.balancer?.vips.put(addressWords(item.address)!, item.vipId, this.vips.findId(item.vipId));
        if (item.answers !== undefined && item.announced) this.answers.set(item.vipId, item.answers);
        return;
      case "rule":
        const idleClass = this.#flows.idleClass(item.idleTimeoutMs ?? 0);
        const rule = this.rules.put(item, this.pools, idleClass);
        this.balancer?.putRule(item, idleClass, this.rules.isMoved(rule), this.rules.ruleBits[rule]);
        if (before?.kind === "rule" && before.fastpath !== item.fastpath) this.endsGeneration++;
        if (before?.kind === "rule" && before.distribution !== item.distribution && this.rules.counts(rule))
          this.#countAnew(item.poolId);
        return;
      case "nat":
        this.nats.put(item.vipId, item.protocol, item.port, item.dipId);
        this.balancer?.putNat(item, this.#flows.idleClass(0));
        return;
      case "pool":
        const stored = this.#effective.put(item);
        this.members.putPool(stored, this.dips);
        const pool = this.pools.put(stored, this.members);
        this.loads.putPool(pool, this.members, () => this.sticky.putPool(pool));
        this.balancer?.putPool(pool);
        this.members.moveDatagrams(stored);
        if (before?.kind === "pool" && !before.dispatch?.leastConnections && item.dispatch?.leastConnections)
          this.#countAnew(item.poolId);
        this.endsGeneration++;
        return;
      case "dip":
        if (before?.kind === "dip" && (before.locator !== item.locator || before.hostId !== item.hostId))
          this.#ended(item.dipId);
        // supported items have valid locators
        const slot = this.dips.put(item.dipId, addressWords(item.locator)!, item.hostId, item.tenantTag);
        this.members.dipPut(item.dipId, slot);
        this.balancer?.putDip(item.dipId, slot);
        return;
      case "snat":
        this.snat.put(item.vipId, item.protocol, item.range, item.dipId);
        this.balancer?.putRange(item);
        return;
      case "mux":
        this.peers.put(item);
        return;
      case "site":
        this.hasher = new FlowHasher(item.hashKey);
        // A new FastPath key alone does not affect flows.
        if (before?.kind !== "site" || !before.hashKey.every((byte, index) => byte === item.hashKey[index]))
          this.#flows.clear(item.hashKey);
        this.balancer?.setKey(item.hashKey);
        this.muxKey = item.muxKey ?? null;
        this.endsGeneration++;
        return;
      default:
        assertNever(item);
    }
  }

  /** Makes redirected flows of this DIP use the MUXes again. */
  #ended(dipId: number): void {
    this.movedDips.add(dipId);
    this.endsGeneration++;
  }

  index(): LogIndex {
    return this.#index;
  }

  generation(): number {
    return this.#generation;
  }

  digest(): string {
    return this.#store.digest();
  }

  items(): Iterable<MuxItem> {
    return this.#store.items();
  }
}

/**
 * True if the tables can hold the item: a pool must fit its Maglev table, and a rule needs a valid protocol and port.
 */
function isSupported(item: MuxItem, hasIpv6Locators: boolean): boolean {
  switch (item.kind) {
    case "vip":
      return addressWords(item.address) !== null;
    case "dip": {
      const words = addressWords(item.locator);
      return words !== null && (hasIpv6Locators || isIpv4Words(words[0]!, words[1]!, words[2]!));
    }
    case "pool":
      // Members without weight take no slot. Hundreds of members that have left may be draining beside the others.
      return item.members.filter(({ weight }) => weight > 0).length < maglevSize(item.maxMembers);
    case "site":
      return item.hashKey.length === 8;
    case "rule":
      return item.protocol !== 0 || item.port === 0;
    case "nat":
    case "snat":
    case "mux":
      return true;
    default:
      return false; // a kind of item from a newer version of the control plane
  }
}
