/**
 * Tables of a Host Agent, filled from the items of the control plane. As in the MUX, a delta is checked completely
 * first, so that it is in force as a whole or not at all (D1).
 *
 * Flows survive changes of rules: a removed endpoint accepts no new flows, and its flows end by themselves. Only four
 * changes end flows at once: a DIP that leaves the host, a port range that is no longer owned, the end of a drain, and
 * a gate that closes or is removed. `onGone` is called before they take effect.
 */
import { assertNever } from "../../../lib/core/assert.js";
import type { DipId, LogIndex } from "../../../lib/core/brands.js";
import { RecordTable } from "../../../lib/dataplane/record-table.js";
import type { ApplyResult, TableDelta, Tables } from "../../../lib/dataplane/contract.js";
import { FlowHasher } from "../../../lib/dataplane/flow-hash.js";
import {
  hostItemKey,
  type HostChange,
  type HostDipItem,
  type HostEndpointItem,
  type HostItem,
  type HealthCheckItem,
  regionGroup,
} from "../../../lib/dataplane/host-items.js";
import type { HostLayout } from "../../../lib/dataplane/layouts.js";
import { ProjectionStore, type PlanStep } from "../../../lib/dataplane/projection-store.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { type Addresses, isIpv6Number } from "./addresses.js";
import { CarrierDips } from "../carrier/carrier-dips.js";
import { EndpointTable } from "./endpoint-table.js";
import { GATE_KINDS, INTERNAL_VIP_KINDS, OUTBOUND_KINDS, SELECTION_KINDS, touches } from "./item-kinds.js";
import { LocatorTable } from "./locator-table.js";
import { lostGatedPorts, newlyFencedDips } from "./lost-ports.js";
import { MirrorTable } from "../mirrors/mirror-table.js";
import { MemberGates } from "./member-gates.js";
import { MuxTable } from "./mux-table.js";
import { type OutboundVip, OutboundVips } from "./outbound-vips.js";
import { PortDips } from "./port-dips.js";
import { PrefixList } from "./prefix-list.js";
import { SecurityGroups } from "./security-groups.js";
import { fitsLayout, isSupported } from "./supported-items.js";
import { SlotOwners } from "./slot-owners.js";
import type { SnatPorts } from "../snat/snat-ports.js";

const NO_GROUPS: readonly string[] = [];
const NONE: ReadonlySet<number> = new Set();

/** Slots and records whose flows end or move with a change of the tables. */
export interface Gone {
  /** Slots of DIPs that will be removed. `movedSlots`: DIPs that get another locator or a fenced port range. */
  readonly dipSlots: ReadonlySet<number>;
  readonly movedSlots: ReadonlySet<number>;
  /** Records of port ranges that will be removed. */
  readonly ranges: ReadonlySet<number>;
  /** Endpoints whose flows end: `ended` because a drain is over, `closed` because the DIP is not the active member. */
  readonly ended: readonly HostEndpointItem[];
  readonly closed: readonly HostEndpointItem[];
}

/** Called before the tables change. */
export type OnGone = (gone: Gone) => void;

export class HostTables implements Tables<HostItem, HostChange> {
  readonly endpoints: EndpointTable;
  readonly locators: LocatorTable;
  readonly portDips: PortDips;
  readonly carriers: CarrierDips;
  readonly owners: SlotOwners;
  readonly internal: PrefixList;
  readonly security: SecurityGroups;
  readonly mirrors = new MirrorTable();
  readonly gates = new MemberGates();
  readonly addresses: Addresses;
  /** Address of each DIP, by slot. */
  readonly address: Int32Array;
  readonly #dipItems: (HostDipItem | undefined)[] = [];
  readonly #layout: HostLayout;
  readonly #store = new ProjectionStore<HostItem>(hostItemKey);
  readonly #dips: RecordTable;
  readonly #muxes: MuxTable;
  readonly #outbound: OutboundVips;
  readonly #ports: SnatPorts;
  readonly #onGone: OnGone;
  readonly #healthChecks = new Map<string, HealthCheckItem>();
  /** Changes whenever the health checks change. */
  healthChecksVersion = 0;
  /** Changes whenever MUXes may send a flow to another backend, and when a MUX is added. */
  selectionVersion = 0;
  /** Changes whenever an item that affects new outbound flows changes, except for port ranges. */
  outboundVersion = 0;
  /** Called before the tables change. */
  beforeChange: () => void = () => undefined;
  readonly #nowMs: () => number;
  /** Flow hash of the site, as MUXes use it; null: not known yet. */
  #hasher: FlowHasher | null = null;
  /** DIPs to which an internal VIP leads; null: not computed since the last change. */
  #behindInternalVips: ReadonlySet<number> | null = null;
  #index = 0 as LogIndex;
  #generation = 0;
  /** Sum of the gates' versions when `followGates` last ran, and the time in ms at which a gate next expires. */
  #gatesVersion = 0;
  #gatesDueMs = Infinity;

  constructor(layout: HostLayout, addresses: Addresses, ports: SnatPorts, nowMs: () => number, onGone: OnGone) {
    this.#layout = layout;
    this.addresses = addresses;
    this.internal = new PrefixList(addresses);
    this.security = new SecurityGroups(addresses);
    this.#ports = ports;
    this.#nowMs = nowMs;
    this.#onGone = onGone;
    this.portDips = new PortDips(layout.dips);
    this.carriers = new CarrierDips(this.portDips.backendSlots);
    this.endpoints = new EndpointTable(layout.endpoints, addresses, (dipId) => this.portDips.backendOf(dipId));
    this.owners = new SlotOwners(layout, addresses);
    this.#dips = new RecordTable(layout.dips);
    this.locators = new LocatorTable(layout.dips);
    this.address = new Int32Array(layout.dips);
    this.#muxes = new MuxTable(layout.muxes, addresses);
    this.#outbound = new OutboundVips(addresses);
  }

  // ---- look-ups for packets ----

  get hasher(): FlowHasher | null {
    return this.#hasher;
  }

  /** Slot of a DIP of this host, or `NOT_FOUND`. */
  findDip(dipId: number): number {
    return this.#dips.find(dipId);
  }

  dipId(slot: number): DipId {
    return this.#dips.keyWord(slot, 0) as DipId;
  }

  /** Assigns the packet to the DIP in `slot`. */
  assign(packet: { slot: number; dipId: number }, slot: number): void {
    packet.slot = slot;
    packet.dipId = this.dipId(slot);
  }

  /** Slot of the DIP that gets untunnelled packets to a locator, or `NOT_FOUND`. If shared: the one at that IP. */
  findPlain(locator: number): number {
    const first = this.locators.find(locator);
    if (first === NOT_FOUND || !this.locators.isShared(first)) return first;
    for (const slot of this.locators.sharers(first))
      if (this.address[slot] === locator && !this.portDips.isPortDip(slot)) return slot;
    return NOT_FOUND;
  }

  /** Rule of the DIP's flows to a port, as MUXes find it. `NOT_FOUND`: inbound NAT, or the host has no such rule. */
  ruleOf(vip: number, protocol: number, port: number, dipId: number): number {
    const exact = this.owners.findRule(vip, port, protocol);
    if (exact !== NOT_FOUND || this.endpoints.findExact(vip, protocol, port, dipId) !== NOT_FOUND) return exact;
    return this.owners.findRule(vip, 0, protocol);
  }

  /** Packets to the DIP in `slot` have an outer IPv6 header. */
  hasIpv6Locator(slot: number): boolean {
    return isIpv6Number(this.locator(slot));
  }

  isMux(address: number): boolean {
    return this.#muxes.has(address);
  }

  /** Addresses of MUXes, for which `isMux` is true. */
  muxAddresses(): readonly number[] {
    return this.#muxes.addresses();
  }

  knowsMux(muxId: number): boolean {
    return this.#muxes.hasId(muxId);
  }

  /** Returns the item of a DIP of this host, or null. */
  dipItem(dipId: number): HostDipItem | null {
    const slot = this.findDip(dipId);
    return slot === NOT_FOUND ? null : (this.#dipItems[slot] ?? null);
  }

  /** Locator of the DIP in `slot`. It is the outer source of packets to other hosts. */
  locator(slot: number): number {
    return this.locators.bySlot[slot]!; // a slot in use
  }

  /** Key that FastPath messages about the DIP's flows are signed with; null: they are not accepted. */
  fastpathKey(slot: number): Uint8Array | null {
    return this.#dipItems[slot]?.fastpathKey ?? null;
  }

  /** Security groups of the DIP. */
  groupsOf(slot: number): readonly string[] {
    return this.#dipItems[slot]?.groups ?? NO_GROUPS;
  }

  /** Packets between the DIP in `slot` and this address are not translated. */
  isInternal(address: number, slot: number): boolean {
    return this.internal.contains(address, this.#dipItems[slot]?.tenant ?? "");
  }

  /** True if the DIP is behind an internal VIP, whose clients inside the site connect without SNAT. */
  hasInternalVip(dipId: number): boolean {
    this.#behindInternalVips ??= this.#findBehindInternalVips();
    return this.#behindInternalVips.has(dipId);
  }

  #findBehindInternalVips(): ReadonlySet<number> {
    const dipIds = new Set<number>();
    for (const item of this.items())
      if (item.kind === "endpoint" && this.isInternal(this.addresses.find(item.vip), this.findDip(item.dipId)))
        dipIds.add(this.portDips.backendOf(item.dipId));
    return dipIds;
  }

  /**
   * True for a client outside of the region of the DIP in `slot`. False if the tenant does not name its region's
   * networks, and no VIP needs them.
   */
  isOtherRegion(address: number, slot: number, protocol: number): boolean {
    const group = regionGroup(this.#dipItems[slot]?.tenant ?? "");
    if (!this.security.knows(group) || this.isInternal(address, slot)) return false;
    const flow = {
      direction: "in",
      protocol,
      port: 0,
      peer: address,
      through: NO_GROUPS,
      isHealthCheck: false,
    } as const;
    return !this.security.allows([group], flow);
  }

  /** VIPs by which the DIP's flows may leave, ascending by id. */
  outboundVips(dipId: number): readonly OutboundVip[] {
    return this.#outbound.of(dipId);
  }

  /** Returns the DIP's outbound VIPs, in groups with equal destinations. */
  outboundGroups(dipId: number): readonly (readonly OutboundVip[])[] {
    return this.#outbound.groupsOf(dipId);
  }

  /** Returns the outbound VIPs for the DIP's new flows to this remote; empty: no group matches. */
  outboundVipsTo(dipId: number, remote: number): readonly OutboundVip[] {
    return this.#outbound.towards(dipId, remote);
  }

  /** True if the DIP's outbound flows may use this VIP as their source. */
  leavesBy(dipId: number, vip: number): boolean {
    return this.outboundVips(dipId).some((outbound) => outbound.vip === vip);
  }

  healthChecks(): readonly HealthCheckItem[] {
    return [...this.#healthChecks.values()];
  }

  dipSlots(): readonly number[] {
    return Array.from({ length: this.#dips.end }, (_, slot) => slot).filter((slot) => this.#dips.isUsed(slot));
  }

  // ---- Tables ----

  apply(delta: TableDelta<HostItem, HostChange>, index: LogIndex): ApplyResult {
    const steps = this.#store.plan(delta);
    if (!steps.every((step) => step.after === null || isSupported(step.after, this.addresses))) return "unsupported";
    if (!fitsLayout(this.#layout, (kind) => this.#store.countAfter(kind, steps))) return "full";
    this.beforeChange();
    this.#announceGone(steps);
    if (touches(steps, SELECTION_KINDS)) this.selectionVersion++;
    if (touches(steps, OUTBOUND_KINDS)) this.outboundVersion++;
    if (touches(steps, INTERNAL_VIP_KINDS)) this.#behindInternalVips = null;
    for (const { before, after } of steps) if (before !== null) this.#take(before, after);
    for (const { after } of steps) if (after?.kind === "dip") this.#put(after);
    for (const { after } of steps) if (after?.kind === "dip") this.#putPortDip(after);
    for (const { after } of steps) if (after !== null && after.kind !== "dip") this.#put(after);
    this.#store.commit(steps);
    this.#index = index;
    this.#generation++;
    if (touches(steps, GATE_KINDS)) {
      this.gates.prune();
      this.#gatesDueMs = -Infinity;
      this.followGates(this.#nowMs());
    }
    return "in-force";
  }

  /** Opens and closes endpoints as their gates say. Call it before each batch of packets, and with each tick. */
  followGates(nowMs: number): void {
    const { gates, endpoints } = this;
    if (nowMs < this.#gatesDueMs && this.#gatesVersion === gates.version + gates.leaseVersion) return;
    this.#gatesVersion = gates.version + gates.leaseVersion;
    this.#gatesDueMs = Infinity;
    const closed: HostEndpointItem[] = [];
    let isChanged = false;
    for (const [endpoint, item] of endpoints.gated) {
      const untilMs = gates.openUntilMs(item.poolId, item.dipId);
      const heldMs = gates.holdUntilMs(item.poolId, item.dipId, nowMs);
      const state = nowMs < untilMs ? "open" : nowMs < heldMs ? "holding" : "closed";
      if (state !== "closed") this.#gatesDueMs = Math.min(this.#gatesDueMs, state === "open" ? untilMs : heldMs);
      if (state === endpoints.gate(endpoint)) continue;
      endpoints.setGate(endpoint, state);
      isChanged = true;
      if (state === "closed") closed.push(item);
    }
    if (!isChanged) return;
    this.selectionVersion++;
    this.#generation++;
    if (closed.length > 0) this.#onGone({ dipSlots: NONE, movedSlots: NONE, ranges: NONE, ended: [], closed });
  }

  #announceGone(steps: readonly PlanStep<HostItem>[]): void {
    const dipSlots = new Set<number>();
    const movedSlots = new Set(newlyFencedDips(steps, this.items(), this.gates).map((dipId) => this.findDip(dipId)));
    const ranges = new Set<number>();
    const ended: HostEndpointItem[] = [];
    const closed = lostGatedPorts(steps, this.items());
    for (const { before, after } of steps) {
      if (after?.kind === "endpoint" && after.ended === true && !isEnded(before)) ended.push(after);
      if (before?.kind === "dip") {
        const { address, locator } = (after ?? {}) as Partial<HostDipItem>;
        if (address !== before.address) dipSlots.add(this.findDip(before.dipId));
        else if (locator !== before.locator) movedSlots.add(this.findDip(before.dipId));
      }
      if (before?.kind === "range") {
        ranges.add(this.#ports.findRange(this.addresses.find(before.vip), before.protocol, before.range));
      }
    }
    if (dipSlots.size + movedSlots.size + ranges.size + ended.length + closed.length > 0)
      this.#onGone({ dipSlots, movedSlots, ranges, ended, closed });
  }

  #take(before: HostItem, after: HostItem | null): void {
    switch (before.kind) {
      case "dip": {
        const slot = this.findDip(before.dipId);
        this.locators.remove(slot);
        this.portDips.remove(before.dipId, slot);
        this.carriers.remove(before.dipId, slot, this.address[slot]!);
        this.#dipItems[slot] = undefined;
        this.addresses.release(this.locator(slot));
        this.addresses.release(this.address[slot]!);
        if (after === null) this.#dips.remove(slot);
        return;
      }
      case "endpoint":
        this.endpoints.remove(before);
        return;
      case "outbound":
        this.#outbound.remove(before);
        return;
      case "range": {
        const vip = this.addresses.find(before.vip);
        this.#ports.removeRange(vip, before.protocol, before.range);
        this.addresses.release(vip);
        return;
      }
      case "recall": {
        const vip = this.addresses.find(before.vip);
        for (const range of before.ranges) this.#ports.endRecall(vip, before.protocol, range);
        this.#ports.recallSurplus(before.dipId, vip, before.protocol, 0);
        this.addresses.release(vip);
        return;
      }
      case "mux":
        this.#muxes.remove(before);
        return;
      case "internal":
        this.internal.remove(before.prefix, before.tenant);
        return;
      case "probe":
        this.#healthChecks.delete(hostItemKey(before));
        this.healthChecksVersion++;
        return;
      case "gate":
        this.gates.remove(before);
        return;
      case "group":
        this.security.remove(before);
        return;
      case "rule":
        this.owners.removeRule(before);
        return;
      case "table":
        this.owners.removeTable(before);
        return;
      case "owner":
        this.owners.removeOwner(before);
        return;
      case "mirror":
      case "mirror-source":
        this.mirrors.remove(before);
        return;
      case "site":
        this.#hasher = null;
        return;
      default:
        assertNever(before);
    }
  }

  #putPortDip({ dipId, backendId }: HostDipItem): void {
    const slot = this.findDip(backendId ?? 0);
    if (backendId !== undefined && slot !== NOT_FOUND)
      this.portDips.put(dipId, this.findDip(dipId), { dipId: backendId, slot });
  }

  #put(item: HostItem): void {
    switch (item.kind) {
      case "dip": {
        const slot = this.#dips.upsert(item.dipId);
        this.locators.put(slot, this.addresses.take(item.locator)); // `isSupported` has checked all addresses
        this.address[slot] = this.addresses.take(item.address);
        this.#dipItems[slot] = item;
        if (item.memberId !== undefined) this.carriers.put(item.dipId, slot, this.address[slot]);
        return;
      }
      case "endpoint":
        this.endpoints.put(item);
        return;
      case "outbound":
        this.#outbound.put(item);
        return;
      case "range":
        this.#ports.addRange(item, this.addresses.take(item.vip), this.#nowMs());
        return;
      case "recall": {
        const vip = this.addresses.take(item.vip);
        for (const range of item.ranges) this.#ports.recall(vip, item.protocol, range);
        this.#ports.recallSurplus(item.dipId, vip, item.protocol, item.surplus ?? 0);
        return;
      }
      case "mux":
        this.#muxes.put(item);
        return;
      case "internal":
        this.internal.add(item.prefix, item.tenant);
        return;
      case "probe": // used only by the health monitor
        this.#healthChecks.set(hostItemKey(item), item);
        this.healthChecksVersion++;
        return;
      case "gate":
        this.gates.put(item);
        return;
      case "group":
        this.security.put(item);
        return;
      case "rule":
        this.owners.putRule(item);
        return;
      case "table":
        this.owners.putTable(item, this.#nowMs());
        return;
      case "owner":
        this.owners.putOwner(item);
        return;
      case "mirror":
      case "mirror-source":
        this.mirrors.put(item);
        return;
      case "site":
        this.#hasher = new FlowHasher(item.hashKey);
        return;
      default:
        assertNever(item);
    }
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

  items(): Iterable<HostItem> {
    return this.#store.items();
  }

  count(kind: HostItem["kind"]): number {
    return this.#store.countAfter(kind, []);
  }
}

const isEnded = (item: HostItem | null): boolean => item?.kind === "endpoint" && item.ended === true;
