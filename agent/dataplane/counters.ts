/** Traffic counters of a host: total, by drop reason, by DIP slot, and by VIP and DIP. They only increase. */
import type { DipId, VipId } from "../../lib/core/brands.js";
import type { TrafficCounter } from "../../lib/dataplane/contract.js";
import { DROP_REASONS } from "../../lib/dataplane/drop-reasons.js";
import { RecordTable } from "../../lib/dataplane/record-table.js";
import { COUNT_NAMES, type Counts, countsOf } from "../../lib/dataplane/traffic-counts.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";

/** Counter index of uncounted flows: those without a VIP, and those for which the counter table has no room. */
export const NO_COUNTER = 0xffff_ffff;

// Kinds of flows. Each has its own counter for a VIP and a DIP.
export const OF_CLIENTS = 0;
export const OF_OTHER_REGIONS = 1;
export const OF_SNAT = 2;

/** Number of values in one counter: one for each of `COUNT_NAMES`. */
const STRIDE = COUNT_NAMES.length;
const PACKETS = COUNT_NAMES.indexOf("packetsIn");
const BYTES = COUNT_NAMES.indexOf("bytesIn");
// Events of a flow, for `countEvents`.
export const BEGUN = COUNT_NAMES.indexOf("connections");
export const RESET_BY_REMOTE = COUNT_NAMES.indexOf("resetsByRemote");
export const RESET_BY_MEMBER = COUNT_NAMES.indexOf("resetsByMember");
export const RESET_BY_HOST = COUNT_NAMES.indexOf("resetsByHost");
export const REDISPATCHED = COUNT_NAMES.indexOf("redispatched");

/** Table size at which the counters of removed VIPs and members are first freed. Later: whenever it has doubled. */
const SWEEP_FROM = 4_096;

export class HostCounters {
  readonly drops = new Float64Array(DROP_REASONS.length);
  receivedPackets = 0;
  receivedBytes = 0;
  sentPackets = 0;
  sentBytes = 0;
  /** Packets served without a NAT entry: the table was full, or the kernel did not log them. */
  untracked = 0;
  /** First packets that have found no free SNAT port. */
  snatWaited = 0;
  readonly dipPackets: Float64Array;
  readonly dipBytes: Float64Array;
  /** Returns a test for the counters that this host still needs. Null: nothing has changed since the last call. */
  inUse: () => ((counter: number) => boolean) | null = () => null;
  readonly #keys: RecordTable;
  readonly #values: Float64Array;
  #sweepAt: number;

  constructor(dips: number, counters: number) {
    this.dipPackets = new Float64Array(dips);
    this.dipBytes = new Float64Array(dips);
    this.#keys = new RecordTable(counters);
    this.#values = new Float64Array(counters * STRIDE);
    this.#sweepAt = Math.min(SWEEP_FROM, counters);
  }

  /** Returns the index of the counter for a VIP, DIP and kind of flow, or `NO_COUNTER`. NAT entries store it. */
  counterOf(vipId: number, dipId: number, kind: number): number {
    const keys = this.#keys;
    if (keys.size >= this.#sweepAt && keys.find(vipId, dipId, kind) === NOT_FOUND) this.#sweep();
    const counter = keys.upsert(vipId, dipId, kind);
    return counter === NOT_FOUND ? NO_COUNTER : counter;
  }

  #sweep(): void {
    const isInUse = this.inUse();
    if (isInUse === null) return;
    for (const counter of this.all()) {
      if (isInUse(counter)) continue;
      this.#keys.remove(counter);
      this.#values.fill(0, counter * STRIDE, (counter + 1) * STRIDE);
    }
    this.#sweepAt = Math.min(Math.max(SWEEP_FROM, 2 * this.#keys.size), this.#keys.capacity);
  }

  all(): readonly number[] {
    const counters: number[] = [];
    this.#keys.visit((counter) => counters.push(counter));
    return counters;
  }

  vipId(counter: number): VipId {
    return (counter === NO_COUNTER ? 0 : this.#keys.keyWord(counter, 0)) as VipId;
  }

  dipId(counter: number): DipId {
    return this.#keys.keyWord(counter, 1) as DipId;
  }

  kind(counter: number): number {
    return this.#keys.keyWord(counter, 2);
  }

  counts(counter: number): Counts {
    return countsOf((_name, at) => this.#values[counter * STRIDE + at]!); // a counter in use
  }

  /** Counts packets that the kernel translated without the pipeline. */
  countFromKernel(dipSlot: number, counter: number, side: number, packets: number, bytes: number): void {
    this.receivedPackets += packets;
    this.receivedBytes += bytes;
    this.sentPackets += packets;
    this.sentBytes += bytes;
    this.count(dipSlot, counter, side, packets, bytes);
  }

  /** `side`: the sender, `REMOTE` or `BACKEND`. */
  count(dipSlot: number, counter: number, side: number, packets: number, bytes: number): void {
    this.dipPackets[dipSlot]! += packets;
    this.dipBytes[dipSlot]! += bytes;
    if (counter === NO_COUNTER) return;
    const at = counter * STRIDE + side;
    this.#values[at + PACKETS]! += packets;
    this.#values[at + BYTES]! += bytes;
  }

  countEvents(counter: number, event: number, count: number): void {
    if (counter !== NO_COUNTER) this.#values[counter * STRIDE + event]! += count;
  }

  /** Resets the counters of a DIP slot, so that the next DIP in it begins at 0. */
  dipGone(dipSlot: number): void {
    this.dipPackets[dipSlot] = 0;
    this.dipBytes[dipSlot] = 0;
  }

  /** Returns the traffic in both directions by VIP. With `kind`, only flows of that kind count. */
  vipTraffic(kind?: number): Map<VipId, TrafficCounter> {
    const traffic = new Map<VipId, TrafficCounter>();
    this.#keys.visit((counter) => {
      if (kind !== undefined && kind !== this.kind(counter)) return;
      const vipId = this.vipId(counter);
      const { packets, bytes } = traffic.get(vipId) ?? { packets: 0, bytes: 0 };
      const { packetsIn, packetsOut, bytesIn, bytesOut } = this.counts(counter);
      traffic.set(vipId, { packets: packets + packetsIn + packetsOut, bytes: bytes + bytesIn + bytesOut });
    });
    return traffic;
  }
}
