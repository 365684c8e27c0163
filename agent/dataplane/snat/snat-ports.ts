/**
 * SNAT ports of this host's DIPs: the ranges that they own, the ports in use for each destination, and the choice of a
 * port for a new flow.
 *
 *     port set  (DIP, VIP, protocol)          owns ranges of 8 ports
 *     use       (port set, remote address and port) -> ports in use towards it
 *
 * One port serves several flows at a time if their destinations differ (Ananta §3.5.1); for UDP their addresses must
 * differ, because the answer may come from any port of the remote (RFC 4787 REQ-8). Ports are therefore exhausted per
 * destination, which the use count shows at once. A new flow gets a random port of those that are free for its
 * destination. If few are free, it takes the port of a flow that is over (`port-search.ts`, `port-reuse.ts`).
 *
 * Invariants
 *  (S1) `flowsOf[range]` is the number of NAT entries on the ports of the range. The count of a use is the number of
 *       entries towards its destination.
 *  (S2) A stopped range has no flow, and no flow starts on it until it is resumed. Only stopped ranges are released.
 *  (S3) Ranges of a port set are in `usable` unless they are stopped or recalled. A recalled range keeps its flows and
 *       gets no new ones. The Managers recall certain ranges, or a number of ranges. For a number, the ranges with the
 *       fewest flows are chosen, and chosen again at every call of `returnable`, so that idle ranges go first.
 *  (S4) After a search without result, the ports are not walked again for its destination until a flow towards it is
 *       removed, a range becomes usable, or `FULL_MS` have passed. A failing attempt then costs a few look-ups.
 */
import type { DipId } from "../../../lib/core/brands.js";
import type { Random } from "../../../lib/core/random.js";
import type { HostRangeItem } from "../../../lib/dataplane/host-items.js";
import { RANGE_PORTS, RANGE_SHIFT } from "../../../lib/dataplane/layouts.js";
import { PROTOCOL_TCP, PROTOCOL_UDP } from "../../../lib/packet/ipv4.js";
import { RecordTable } from "../../../lib/dataplane/record-table.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import type { Addresses } from "../tables/addresses.js";
import type { NatFlow } from "../flows/nat-flow.js";
import { NewFlowRate } from "./new-flow-rate.js";
import { NO_PORT, PortSearch, type TakenPorts } from "./port-search.js";
import type { PortSet } from "./port-set.js";
import { PortSummaries } from "./port-summaries.js";

export type { DemandQuery, PortDemand, PortUse } from "./port-summaries.js";

export type RangeRef = Omit<HostRangeItem, "kind">;

/**
 * Number of random tries to reclaim the port of an ended flow: normally, and after a failed search (S4). If every
 * fourth port is suitable, 32 tries fail once in 10,000 times.
 */
const RECLAIM_TRIES = 32;
const RECLAIM_TRIES_FULL = 8;

/** Time in ms for which a failed search is cached (S4). A flow that closes makes room without changing the count. */
const FULL_MS = 100;

export class SnatPorts {
  readonly summaries: PortSummaries;
  /** Number of flows on each range (S1), by range record. */
  readonly flowsOf: Uint32Array;
  /** Records of the range and the use of the port that `allocate` returned last. */
  allocatedRange = 0;
  allocatedUse = 0;
  /** Called when new flows may begin to use a range, or must cease to. */
  onChange: (vip: number, protocol: number, range: number) => void = () => undefined;
  readonly #ranges: RecordTable;
  readonly #dipId: Uint32Array;
  readonly #setOf: Uint32Array;
  readonly #stopped: Uint8Array;
  readonly #isUsable: Uint8Array;
  readonly #lastUsedMs: Float64Array;
  /** Ranges that the Managers recalled. This host may not own them yet. */
  readonly #recalled = new Map<string, { readonly vip: number; readonly protocol: number; readonly range: number }>();
  /** Number of ranges of a port set that the Managers recalled. This host may not have the port set yet. */
  readonly #surplus = new Map<
    string,
    { readonly dipId: number; readonly vip: number; readonly protocol: number; readonly ranges: number }
  >();
  readonly #setTable: RecordTable;
  readonly #sets: (PortSet | undefined)[] = [];
  readonly #uses: RecordTable;
  readonly #useCount: Uint32Array;
  /** Last failed search, by use (S4): the port set's `gains` + 1 at that time (0: none), and its expiry in ms. */
  readonly #fullAt: Float64Array;
  readonly #fullUntilMs: Float64Array;
  readonly #search: PortSearch;
  readonly #addresses: Addresses;

  constructor(rangeCapacity: number, flowCapacity: number, random: Random, addresses: Addresses) {
    this.#addresses = addresses;
    this.#ranges = new RecordTable(rangeCapacity);
    this.flowsOf = new Uint32Array(rangeCapacity);
    this.#dipId = new Uint32Array(rangeCapacity);
    this.#setOf = new Uint32Array(rangeCapacity);
    this.#stopped = new Uint8Array(rangeCapacity);
    this.#lastUsedMs = new Float64Array(rangeCapacity);
    this.#isUsable = new Uint8Array(rangeCapacity);
    this.#setTable = new RecordTable(rangeCapacity);
    this.#uses = new RecordTable(flowCapacity);
    this.#useCount = new Uint32Array(flowCapacity);
    this.#fullAt = new Float64Array(flowCapacity);
    this.#fullUntilMs = new Float64Array(flowCapacity);
    this.#search = new PortSearch(this.#ranges, random);
    this.summaries = new PortSummaries({
      sets: this.#sets,
      ranges: this.#ranges,
      setOf: this.#setOf,
      uses: this.#uses,
      useCount: this.#useCount,
      addresses,
    });
  }

  get rangeCount(): number {
    return this.#ranges.size;
  }

  get rangeCapacity(): number {
    return this.#ranges.capacity;
  }

  /** Record of a range, or `NOT_FOUND`. */
  findRange(vip: number, protocol: number, range: number): number {
    return this.#ranges.find(vip, (protocol << 16) | range);
  }

  /** Number of ranges of (DIP, VIP, protocol) that new flows may use. */
  rangesOf(dipId: number, vip: number, protocol: number): number {
    const set = this.#setTable.find(dipId, vip, protocol);
    return set === NOT_FOUND ? 0 : this.#sets[set]!.usable.length;
  }

  /** Range numbers of the ranges of (DIP, VIP, protocol) that new flows may use. */
  usableRanges(dipId: number, vip: number, protocol: number): readonly number[] {
    const set = this.#setTable.find(dipId, vip, protocol);
    return set === NOT_FOUND ? [] : this.#sets[set]!.usable.map((record) => this.#ranges.keyWord(record, 1) & 0xffff);
  }

  /** True if new flows may use the range (S3). */
  isUsable(rangeRecord: number): boolean {
    return this.#isUsable[rangeRecord] === 1;
  }

  ownerOf(rangeRecord: number): DipId {
    return this.#dipId[rangeRecord]! as DipId;
  }

  addRange(range: RangeRef, vip: number, nowMs: number): void {
    const record = this.#ranges.upsert(vip, (range.protocol << 16) | range.range);
    const set = this.#portSet(range, vip, nowMs);
    this.flowsOf[record] = 0;
    this.#dipId[record] = range.dipId;
    this.#setOf[record] = set;
    this.#stopped[record] = 0;
    this.#lastUsedMs[record] = nowMs;
    if (!this.#isRecalled(vip, range.protocol, range.range)) this.#makeUsable(record);
    this.#sets[set]!.ranges++;
  }

  /** Removes a range. The caller has removed its flows. */
  removeRange(vip: number, protocol: number, range: number): void {
    const record = this.findRange(vip, protocol, range);
    if (record === NOT_FOUND) return;
    this.#makeUnusable(record);
    this.#ranges.remove(record);
    const setRecord = this.#setOf[record]!;
    if (--this.#sets[setRecord]!.ranges > 0) return;
    this.#sets[setRecord] = undefined;
    this.#setTable.remove(setRecord);
  }

  /**
   * Port of the flow's VIP that the DIP owns and that is free for the flow's remote, or `NO_PORT`. Sets
   * `allocatedRange` and `allocatedUse`, and counts the flow. The caller then creates the NAT entry or calls `release`.
   */
  allocate(taken: TakenPorts, dipId: number, flow: NatFlow, nowMs: number): number {
    const protocol = flow.protocol === PROTOCOL_TCP ? PROTOCOL_TCP : PROTOCOL_UDP; // ICMP echo uses the UDP ranges
    const setRecord = this.#setTable.find(dipId, flow.vip, protocol);
    if (setRecord === NOT_FOUND || this.#sets[setRecord]!.usable.length === 0) return NO_PORT;
    const port = this.#find(taken, setRecord, flow, nowMs);
    if (port === NO_PORT) return NO_PORT;
    return this.#take(setRecord, this.findRange(flow.vip, protocol, port >>> RANGE_SHIFT), flow, nowMs)
      ? port
      : NO_PORT;
  }

  #find(taken: TakenPorts, setRecord: number, flow: NatFlow, nowMs: number): number {
    const search = this.#search;
    const { usable, ranges, gains, rate } = this.#sets[setRecord]!;
    const use = this.#uses.find(setRecord, flow.remote, sharedBy(flow));
    if (use !== NOT_FOUND && this.#fullAt[use] === gains + 1 && nowMs < this.#fullUntilMs[use]!)
      return search.randomReclaimed(taken, usable, flow, RECLAIM_TRIES_FULL); // (S4)
    // The use count shows that all ports are taken, except for UDP, whose flows to one address may share a port.
    const mayBeFree =
      use === NOT_FOUND || flow.protocol === PROTOCOL_UDP || this.#useCount[use]! < ranges * RANGE_PORTS;
    let port = mayBeFree ? search.randomFree(taken, usable, flow) : NO_PORT;
    if (port !== NO_PORT) rate.flows++;
    if (port === NO_PORT) port = search.randomReclaimed(taken, usable, flow, RECLAIM_TRIES);
    if (port === NO_PORT && mayBeFree) port = search.oldestFree(taken, usable, flow, nowMs);
    if (port === NO_PORT) port = search.nextReclaimed(taken, usable, flow);
    if (port !== NO_PORT || use === NOT_FOUND) return port;
    this.#fullAt[use] = gains + 1;
    this.#fullUntilMs[use] = nowMs + FULL_MS;
    return NO_PORT;
  }

  /** Adds a flow to the range and the use, on a port that another flow has. */
  share(rangeRecord: number, use: number, nowMs: number): void {
    this.#useCount[use]!++;
    this.flowsOf[rangeRecord]!++;
    this.#lastUsedMs[rangeRecord] = nowMs;
  }

  /**
   * Like `allocate`, for a flow whose port `flow.vipPort` is given. False: the DIP does not own the port, or there is
   * no room. `tookFreePort`: the flow counts for the rate of the demand.
   */
  adopt(dipId: number, flow: NatFlow, nowMs: number, tookFreePort = false): boolean {
    const record = this.findRange(flow.vip, flow.protocol, flow.vipPort >>> RANGE_SHIFT);
    if (record === NOT_FOUND || this.#dipId[record] !== dipId) return false;
    if (tookFreePort) this.#sets[this.#setOf[record]!]!.rate.flows++;
    return this.#take(this.#setOf[record]!, record, flow, nowMs); // the range is in use
  }

  /** Counts a flow on a port of the range. False: there is no room for another use. */
  #take(setRecord: number, record: number, flow: NatFlow, nowMs: number): boolean {
    const isKnown = this.#uses.find(setRecord, flow.remote, sharedBy(flow)) !== NOT_FOUND;
    const use = this.#uses.upsert(setRecord, flow.remote, sharedBy(flow));
    if (use === NOT_FOUND) return false;
    if (!isKnown) {
      this.#useCount[use] = 0;
      this.#fullAt[use] = 0;
    }
    this.share(record, use, nowMs);
    this.allocatedRange = record;
    this.allocatedUse = use;
    return true;
  }

  /** Removes a flow on `port` from the range and the use. */
  release(rangeRecord: number, use: number, port: number, nowMs: number): void {
    this.#search.released(rangeRecord, port, nowMs);
    this.flowsOf[rangeRecord]!--;
    this.#lastUsedMs[rangeRecord] = nowMs;
    this.#fullAt[use] = 0;
    if (--this.#useCount[use]! === 0) this.#uses.remove(use);
  }

  /** Keeps new flows off a range (S2). False: the range has a flow, or is not known. */
  stop(vip: number, protocol: number, range: number): boolean {
    const record = this.findRange(vip, protocol, range);
    if (record === NOT_FOUND || this.flowsOf[record] !== 0) return false;
    this.#makeUnusable(record);
    this.#stopped[record] = 1;
    return true;
  }

  /** Undoes `stop`, because the Managers did not take the range back. */
  resume(vip: number, protocol: number, range: number): void {
    const record = this.findRange(vip, protocol, range);
    if (record === NOT_FOUND || this.#stopped[record] === 0) return;
    this.#stopped[record] = 0;
    if (!this.#isRecalled(vip, protocol, range)) this.#makeUsable(record);
  }

  /** Keeps new flows off a range that the Managers want back. Its live flows go on. */
  recall(vip: number, protocol: number, range: number): void {
    this.#recalled.set(rangeKey(vip, protocol, range), { vip, protocol, range });
    const record = this.findRange(vip, protocol, range);
    if (record !== NOT_FOUND) this.#makeUnusable(record);
  }

  endRecall(vip: number, protocol: number, range: number): void {
    if (!this.#recalled.delete(rangeKey(vip, protocol, range))) return;
    const record = this.findRange(vip, protocol, range);
    if (record === NOT_FOUND || this.#stopped[record] === 1) return;
    this.#makeUsable(record);
  }

  /** Recalls any `ranges` ranges of (DIP, VIP, protocol); 0 ends the recall. */
  recallSurplus(dipId: number, vip: number, protocol: number, ranges: number): void {
    const key = `${dipId}/${vip}/${protocol}`;
    if (ranges > 0) this.#surplus.set(key, { dipId, vip, protocol, ranges });
    else if (!this.#surplus.delete(key)) return;
    const set = this.#setTable.find(dipId, vip, protocol);
    if (set !== NOT_FOUND) this.#choose(set, ranges);
  }

  /** Recalled ranges that have no flow and are not stopped yet. */
  returnable(): readonly RangeRef[] {
    const found: number[] = [];
    for (const { vip, protocol, range } of this.#recalled.values()) {
      const record = this.findRange(vip, protocol, range);
      if (record !== NOT_FOUND && this.#stopped[record] === 0) found.push(record);
    }
    for (const { dipId, vip, protocol, ranges } of this.#surplus.values()) {
      const set = this.#setTable.find(dipId, vip, protocol);
      if (set === NOT_FOUND) continue;
      this.#choose(set, ranges);
      found.push(...this.#sets[set]!.chosen);
    }
    return found.filter((record) => this.flowsOf[record] === 0).map((record) => this.#ref(record));
  }

  /** Chooses which `ranges` ranges to give back (S3). Stopped ranges count, because the Managers count them, too. */
  #choose(setRecord: number, ranges: number): void {
    const set = this.#sets[setRecord]!;
    let onTheirWay = 0;
    this.#ranges.visit((record) => {
      if (this.#setOf[record] === setRecord && this.#stopped[record] === 1) onTheirWay++;
    });
    const before = new Set(set.chosen);
    const wanted = Math.max(0, ranges - onTheirWay);
    const all = [...set.chosen, ...set.usable].sort(
      (a, b) =>
        this.flowsOf[a]! - this.flowsOf[b]! ||
        Number(before.has(b)) - Number(before.has(a)) ||
        this.#lastUsedMs[a]! - this.#lastUsedMs[b]! ||
        a - b,
    );
    set.chosen.splice(0, Infinity, ...all.slice(0, wanted));
    set.usable.splice(0, Infinity, ...all.slice(wanted));
    for (const [index, record] of all.entries()) this.#setUsable(record, index >= wanted);
    if (set.usable.some((record) => before.has(record))) set.gains++; // (S4)
  }

  #isRecalled(vip: number, protocol: number, range: number): boolean {
    return this.#recalled.size > 0 && this.#recalled.has(rangeKey(vip, protocol, range));
  }

  /** Ranges without a flow for at least `idleMs`, longest idle first. Stopped ranges are left out. */
  releasable(nowMs: number, idleMs: number, isMeant: (set: PortSet) => boolean = () => true): readonly RangeRef[] {
    const found: { readonly idle: number; readonly ref: RangeRef }[] = [];
    this.#ranges.visit((record) => {
      if (this.flowsOf[record] !== 0 || this.#stopped[record] === 1) return;
      const idle = nowMs - this.#lastUsedMs[record]!;
      if (idle >= idleMs && isMeant(this.#sets[this.#setOf[record]!]!)) found.push({ idle, ref: this.#ref(record) });
    });
    return found.sort((a, b) => b.idle - a.idle).map(({ ref }) => ref);
  }

  stopped(): readonly RangeRef[] {
    const found: RangeRef[] = [];
    this.#ranges.visit((record) => {
      if (this.#stopped[record] === 1) found.push(this.#ref(record));
    });
    return found;
  }

  #portSet(range: RangeRef, vip: number, nowMs: number): number {
    const found = this.#setTable.find(range.dipId, vip, range.protocol);
    if (found !== NOT_FOUND) return found;
    // A set has at least one range, so there is room wherever there is room for a range.
    const record = this.#setTable.upsert(range.dipId, vip, range.protocol);
    this.#sets[record] = {
      dipId: range.dipId,
      vipId: range.vipId,
      vip,
      address: this.#addresses.format(vip),
      protocol: range.protocol,
      usable: [],
      chosen: [],
      ranges: 0,
      gains: 0,
      rate: new NewFlowRate(nowMs),
    };
    return record;
  }

  #makeUsable(record: number): void {
    const set = this.#sets[this.#setOf[record]!]!;
    set.usable.push(record);
    this.#setUsable(record, true);
    set.gains++;
  }

  #makeUnusable(record: number): void {
    const { usable, chosen } = this.#sets[this.#setOf[record]!]!;
    this.#setUsable(record, false);
    for (const records of [usable, chosen]) {
      const index = records.indexOf(record);
      if (index < 0) continue;
      records[index] = records[records.length - 1]!;
      records.pop();
    }
  }

  #setUsable(record: number, isUsable: boolean): void {
    if (this.isUsable(record) === isUsable) return;
    this.#isUsable[record] = isUsable ? 1 : 0;
    const { vip, protocol } = this.#sets[this.#setOf[record]!]!;
    this.onChange(vip, protocol, this.#ranges.keyWord(record, 1) & 0xffff);
  }

  #ref(record: number): RangeRef {
    const set = this.#sets[this.#setOf[record]!]!;
    return {
      vipId: set.vipId,
      vip: set.address,
      protocol: set.protocol,
      range: this.#ranges.keyWord(record, 1) & 0xffff,
      dipId: set.dipId,
    };
  }
}

/** Second part of the key of a use, after the remote address: the remote port, or 0 for UDP. */
const sharedBy = ({ protocol, remotePort }: NatFlow): number => (protocol === PROTOCOL_UDP ? 0 : remotePort);

const rangeKey = (vip: number, protocol: number, range: number): string => `${vip}/${protocol}/${range}`;
