/**
 * Ownership of SNAT port ranges. It is keyed by VIP *address*, so that it persists when the VIP is deleted and created
 * again. Silence of a host never ends it. `apply/snat` checks who may request ports; this class only manages the
 * ranges.
 *
 * Invariants:
 * (I1) A range of a (VIP, protocol) has at most one owner.
 * (I2) A range moves from one DIP to another only through quarantine, except for ranges that a host declares after a
 * restore.
 * (I3) A range with a rule's port is not granted. If it is owned already, it is recalled, and excluded after its
 * quarantine.
 * (I4) Counts match the states of the ranges.
 */
import type { DipId, IpAddress, LogIndex } from "../../../lib/core/brands.js";
import { addMember, deleteMember } from "../../../lib/core/maps.js";
import { BeforeImages } from "../snapshot/before-images.js";
import { bySpace, inOrderOfAddress } from "../order.js";
import type { VipLending } from "./outbound-index.js";
import { FIRST_RANGE, RANGES_PER_SPACE, SNAT_PROTOCOLS, type SnatProtocol, type RangeBlock } from "./port-ranges.js";
import { PortSpace, type Quarantine } from "./port-space.js";
import { RANGE_OWNED, RANGE_QUARANTINED } from "./range-records.js";
import { Recalls } from "./recalls.js";
import { QUARANTINE_MS, QuarantineQueue, quarantineIsOver } from "./quarantine.js";
import { TenantRanges } from "./tenant-ranges.js";

interface SpacePair {
  tcp: PortSpace | null;
  udp: PortSpace | null;
}

/** Other parts of the state on which grants depend. */
export interface SnatSources {
  /** Ranges that rules of a VIP address hold, in either version. */
  readonly excludedRanges: (vip: IpAddress, protocol: SnatProtocol) => ReadonlySet<number>;
  readonly lendingOf: (vip: IpAddress) => VipLending | null;
  readonly tenantOf: (dip: DipId) => string;
  readonly weightOf: (tenant: string) => number;
}

/** Time and log index of a release, which start the quarantine. */
export interface ReleaseMoment {
  readonly nowMs: number;
  readonly index: LogIndex;
  /** Duration of the quarantine in ms. Default: `QUARANTINE_MS`. */
  readonly restMs?: number;
}

/** Neighbouring ranges of one grant whose ownership has ended. */
export interface EndedOwnership extends RangeBlock {
  readonly dip: DipId;
  /** Log entry of the grant. */
  readonly grantedIndex: LogIndex;
}

const NOTHING_ENDED: readonly EndedOwnership[] = [];
const NOBODY_ASKED: ReadonlyMap<DipId, number> = new Map();
const NOTHING: ReadonlySet<number> = new Set();
const NO_MEMBERS: ReadonlySet<DipId> = new Set();

export class SnatAllocator {
  /** Use of the MUXes' tables by tenants. */
  readonly tenants: TenantRanges;
  readonly quarantines = new QuarantineQueue();
  readonly recalls = new Recalls();
  readonly #pairs = new Map<IpAddress, SpacePair>();
  /** Sorted keys of `pairs`; null: to be sorted again. */
  #inOrder: readonly IpAddress[] | null = null;
  readonly #contestedSpaces = new Set<PortSpace>();
  readonly #spacesOfDip = new Map<DipId, Set<PortSpace>>();
  readonly #sources: SnatSources;
  /** Ended ownerships since the last `takeEnded`. For the history; not part of the state. */
  #ended: EndedOwnership[] = [];
  readonly #images: BeforeImages;

  constructor(sources: SnatSources, images = new BeforeImages()) {
    this.#sources = sources;
    this.tenants = new TenantRanges(sources.weightOf);
    this.#images = images;
  }

  /** Number of ranges owned in all spaces, for which MUX tables need room. */
  get ownedTotal(): number {
    return this.tenants.ownedTotal;
  }

  space(vip: IpAddress, protocol: SnatProtocol): PortSpace | null {
    const pair = this.#pairs.get(vip);
    if (pair === undefined) return null;
    return protocol === 6 ? pair.tcp : pair.udp;
  }

  /** Number of ranges that rules would exclude from a new space. */
  rangesOfRules(vip: IpAddress, protocol: SnatProtocol): number {
    return [...this.#sources.excludedRanges(vip, protocol)].filter((range) => range >= FIRST_RANGE).length;
  }

  /** Returns the space, and creates it if necessary. */
  openSpace(vip: IpAddress, protocol: SnatProtocol): PortSpace {
    let pair = this.#pairs.get(vip);
    if (pair === undefined) {
      pair = { tcp: null, udp: null };
      this.#pairs.set(vip, pair);
      this.#inOrder = null;
    }
    const existing = protocol === 6 ? pair.tcp : pair.udp;
    if (existing !== null) return existing;
    const space = new PortSpace(vip, protocol, this.#images);
    space.setWanted(this.#sources.excludedRanges(vip, protocol));
    const lending = this.#sources.lendingOf(vip);
    if (lending !== null) space.setMembers(lending.members, lending.minRanges);
    if (protocol === 6) pair.tcp = space;
    else pair.udp = space;
    return space;
  }

  /** Addresses that have spaces, in no particular order. */
  addresses(): Iterable<IpAddress> {
    return this.#pairs.keys();
  }

  /** All spaces, ordered by (address, protocol). */
  spaces(): readonly PortSpace[] {
    this.#inOrder ??= inOrderOfAddress(this.#pairs.keys());
    return this.#inOrder.flatMap((vip) => SNAT_PROTOCOLS.flatMap((protocol) => this.space(vip, protocol) ?? []));
  }

  /** Spaces in which `dip` owns ranges, ordered by (address, protocol). */
  spacesOf(dip: DipId): readonly PortSpace[] {
    const spaces = this.#spacesOfDip.get(dip);
    return spaces === undefined ? [] : [...spaces].sort(bySpace);
  }

  ownsRanges(dip: DipId): boolean {
    return this.#spacesOfDip.has(dip);
  }

  /**
   * Grants `need` ranges: one aligned block of the next power of two if there is one and `most` allows it, otherwise
   * smaller blocks of at most `need` ranges in total. Grants at least one range when `most` >= 1 and the space has a
   * free one. `from`: start of the search; default: the end of the last grant.
   */
  grant(space: PortSpace, dip: DipId, need: number, most: number, index: LogIndex, from?: number): RangeBlock[] {
    const rounded = nextPowerOfTwo(need);
    if (rounded <= most) {
      const first = space.findBlock(rounded, from);
      if (first >= 0) return [this.assign(space, first, rounded, dip, index)];
    }
    const blocks: RangeBlock[] = [];
    let left = Math.min(need, most, space.freeCount);
    let size = rounded;
    while (left > 0) {
      while (size > left) size >>>= 1;
      const first = space.findBlock(size, from);
      if (first < 0) {
        size >>>= 1; // terminates: a block of one range exists while any range is free
        continue;
      }
      blocks.push(this.assign(space, first, size, dip, index));
      left -= size;
    }
    return blocks;
  }

  /** Grants exactly this block, which must be free. Used by `grant` and when a snapshot is read. */
  assign(space: PortSpace, first: number, count: number, dip: DipId, index: LogIndex): RangeBlock {
    const shortfall = space.shortfall;
    space.grant(first, count, dip, index);
    space.moveCursor(first + count);
    this.tenants.changed(this.#sources.tenantOf(dip), space.vip, {
      owned: count,
      reserved: space.shortfall - shortfall,
    });
    addMember(this.#spacesOfDip, dip, space);
    return { vip: space.vip, protocol: space.protocol, range: first, count };
  }

  /** Ends the ownership of `dip` over the block, all of which it must own, and begins the quarantine. */
  release(space: PortSpace, first: number, count: number, dip: DipId, moment: ReleaseMoment): void {
    this.#disown(space, first, count, dip);
    this.quarantines.push({
      space,
      range: first,
      count,
      dip,
      releasedAtMs: moment.nowMs,
      endMs: moment.nowMs + (moment.restMs ?? QUARANTINE_MS),
      releaseIndex: moment.index,
      nextInSpace: null,
    });
  }

  /**
   * Makes `dip` the owner of one range that is not excluded, in any state. Only after a restore, because it skips
   * quarantine.
   */
  takeOver(space: PortSpace, range: number, dip: DipId, index: LogIndex): void {
    if (space.stateOf(range) === RANGE_OWNED) this.#disown(space, range, 1, space.ownerOf(range));
    else if (space.stateOf(range) === RANGE_QUARANTINED) this.quarantines.remove(space, range);
    if (space.stateOf(range) === RANGE_QUARANTINED) space.endQuarantine(range, 1);
    const { cursor } = space;
    this.assign(space, range, 1, dip, index);
    space.cursor = cursor;
  }

  /** Returns the ownerships that ended since the last call, in order. */
  takeEnded(): readonly EndedOwnership[] {
    if (this.#ended.length === 0) return NOTHING_ENDED;
    const ended = this.#ended;
    this.#ended = [];
    return ended;
  }

  #disown(space: PortSpace, first: number, count: number, dip: DipId): void {
    for (const run of space.grantRuns(first, count)) {
      const { vip, protocol } = space;
      this.#ended.push({ vip, protocol, range: run.first, count: run.count, dip, grantedIndex: run.grantedIndex });
    }
    this.recalls.disowned(space, first, count, dip);
    const shortfall = space.shortfall;
    space.quarantine(first, count, dip);
    this.tenants.changed(this.#sources.tenantOf(dip), space.vip, {
      owned: -count,
      reserved: space.shortfall - shortfall,
    });
    if (space.ownedBy(dip) === 0) deleteMember(this.#spacesOfDip, dip, space);
  }

  /** Ends every quarantine that is over. */
  endQuarantines(nowMs: number, muxSafeIndex: LogIndex, muxEverJoined: boolean): Quarantine[] {
    const ended: Quarantine[] = [];
    for (;;) {
      const quarantine = this.quarantines.peek();
      if (quarantine === null || !quarantineIsOver(quarantine, nowMs, muxSafeIndex, muxEverJoined)) return ended;
      this.quarantines.shift();
      quarantine.space.endQuarantine(quarantine.range, quarantine.count);
      ended.push(quarantine);
    }
  }

  /** Spaces in which DIPs wait for their share, in order of (address, protocol). */
  contested(): readonly PortSpace[] {
    return [...this.#contestedSpaces].sort(bySpace);
  }

  /** Must be called when claims in the space were added or removed. */
  claimsChanged(space: PortSpace): void {
    if (space.claims.size > 0) this.#contestedSpaces.add(space);
    else this.#contestedSpaces.delete(space);
  }

  /** Cluster time at which the next claim expires, or null. */
  nextClaimEndMs(): number | null {
    let next = Infinity;
    for (const { claims } of this.#contestedSpaces)
      for (const { untilMs } of claims.values()) next = Math.min(next, untilMs);
    return next === Infinity ? null : next;
  }

  /** Removes all claims and recalls of a VIP that no longer grants ports. */
  dropClaims(vip: IpAddress, nowMs: number): void {
    for (const protocol of SNAT_PROTOCOLS) {
      const space = this.space(vip, protocol);
      if (space === null) continue;
      space.claims.clear();
      this.claimsChanged(space);
      this.recalls.askForSurplus(space, NOBODY_ASKED, nowMs);
    }
  }

  /**
   * Updates the ranges after a change of the VIP's rules: excludes or recalls ranges that rules need, and returns those
   * that no rule needs any more.
   */
  rulesChanged(vip: IpAddress, nowMs: number): void {
    for (const protocol of SNAT_PROTOCOLS) {
      const space = this.space(vip, protocol);
      if (space === null) continue;
      space.setWanted(this.#sources.excludedRanges(vip, protocol));
      this.recalls.refresh(space, nowMs);
    }
  }

  /** Updates the limits after a change of which DIPs may own ports of the VIP, or of how many. O(members). */
  lendingChanged(vip: IpAddress): void {
    const lending = this.#sources.lendingOf(vip);
    const { members, minRanges } = lending ?? { members: NO_MEMBERS, minRanges: 0 };
    let reserved = 0;
    for (const protocol of SNAT_PROTOCOLS) {
      const space = this.space(vip, protocol);
      space?.setMembers(members, minRanges);
      reserved += space?.shortfall ?? members.size * minRanges;
    }
    if (lending === null) {
      this.tenants.setGuarantee(vip, null);
      return;
    }
    const most = SNAT_PROTOCOLS.length * Math.min(RANGES_PER_SPACE, members.size * lending.maxRanges);
    this.tenants.setGuarantee(vip, { tenant: lending.tenant, reserved, most });
  }

  /**
   * Opens a space while a snapshot is read. Owned and quarantined ranges may then include ports of rules.
   * `rulesChanged` follows.
   */
  openForReading(vip: IpAddress, protocol: SnatProtocol): PortSpace {
    const space = this.openSpace(vip, protocol);
    space.setWanted(NOTHING);
    return space;
  }

  /** Removes spaces without owned or quarantined ranges, for addresses that no VIP has any more. */
  closeIfEmpty(vip: IpAddress): void {
    const pair = this.#pairs.get(vip);
    if (pair === undefined) return;
    if (isEmpty(pair.tcp)) pair.tcp = null;
    if (isEmpty(pair.udp)) pair.udp = null;
    if (pair.tcp === null && pair.udp === null) {
      this.#pairs.delete(vip);
      this.#inOrder = null;
    }
  }
}

/** Smallest power of two that is at least `count`, for counts in 1..2^30. */
const nextPowerOfTwo = (count: number): number => (count <= 1 ? 1 : 1 << (32 - Math.clz32(count - 1)));

const isEmpty = (space: PortSpace | null): boolean =>
  space !== null && space.ownedCount === 0 && space.quarantinedCount === 0;
