/** Traffic counters of a host: total, by drop reason, by DIP slot and by VIP. They only increase (D4). */
import type { VipId } from "../../lib/core/brands.js";
import type { TrafficCounter } from "../../lib/dataplane/contract.js";
import { DROP_REASONS } from "../../lib/dataplane/drop-reasons.js";
import { RecordTable } from "../../lib/dataplane/record-table.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";

/** Index of VIPs that the table has no room for. Their traffic is not counted. */
export const NO_COUNTER = 0xffff_ffff;

export class HostCounters {
  readonly drops = new Float64Array(DROP_REASONS.length);
  receivedPackets = 0;
  receivedBytes = 0;
  sentPackets = 0;
  sentBytes = 0;
  /** Packets of flows without a NAT entry, which found no room in the table. */
  untracked = 0;
  readonly dipPackets: Float64Array;
  readonly dipBytes: Float64Array;
  /**
   * Called when a VIP finds no room. Returns a test for the VIPs that this host still needs, by index and id. Null:
   * nothing has changed since the last call.
   */
  vipsInUse: () => ((index: number, vipId: VipId) => boolean) | null = () => null;
  readonly #vips: RecordTable;
  readonly #vipPackets: Float64Array;
  readonly #vipBytes: Float64Array;

  constructor(dips: number, vips: number) {
    this.dipPackets = new Float64Array(dips);
    this.dipBytes = new Float64Array(dips);
    this.#vips = new RecordTable(vips);
    this.#vipPackets = new Float64Array(vips);
    this.#vipBytes = new Float64Array(vips);
  }

  /**
   * Index of the VIP's counter, which NAT entries store, or `NO_COUNTER`. Flows with clients of other regions have a
   * counter of their own.
   */
  vipPlace(vipId: number, isOtherRegion = false): number {
    const region = isOtherRegion ? 1 : 0;
    let record = this.#vips.upsert(vipId, region);
    if (record === NOT_FOUND && this.#forgetGone()) record = this.#vips.upsert(vipId, region);
    return record === NOT_FOUND ? NO_COUNTER : record;
  }

  /** Frees the counters of VIPs that are gone. Returns true if there may be room now. */
  #forgetGone(): boolean {
    const isInUse = this.vipsInUse();
    if (isInUse === null) return false;
    for (let index = 0; index < this.#vips.capacity; index++) {
      if (isInUse(index, this.vipId(index))) continue; // all indexes are taken
      this.#vips.remove(index);
      this.#vipPackets[index] = 0;
      this.#vipBytes[index] = 0;
    }
    return true;
  }

  /** Id of the VIP whose counter has this index. */
  vipId(index: number): VipId {
    return (index === NO_COUNTER ? 0 : this.#vips.keyWord(index, 0)) as VipId;
  }

  /** Counts packets that the kernel translated without the pipeline. */
  countKnown(dipSlot: number, vipPlace: number, packets: number, bytes: number): void {
    this.receivedPackets += packets;
    this.receivedBytes += bytes;
    this.sentPackets += packets;
    this.sentBytes += bytes;
    this.count(dipSlot, vipPlace, bytes, packets);
  }

  count(dipSlot: number, vipPlace: number, bytes: number, packets = 1): void {
    this.dipPackets[dipSlot]! += packets;
    this.dipBytes[dipSlot]! += bytes;
    if (vipPlace === NO_COUNTER) return;
    this.#vipPackets[vipPlace]! += packets;
    this.#vipBytes[vipPlace]! += bytes;
  }

  /** Makes the next DIP in this slot begin at 0. */
  dipGone(dipSlot: number): void {
    this.dipPackets[dipSlot] = 0;
    this.dipBytes[dipSlot] = 0;
  }

  vipTraffic(): Map<VipId, TrafficCounter> {
    const traffic = new Map<VipId, TrafficCounter>();
    this.#vips.visit((index) => {
      const vipId = this.vipId(index);
      const { packets, bytes } = traffic.get(vipId) ?? { packets: 0, bytes: 0 };
      traffic.set(vipId, {
        packets: packets + this.#vipPackets[index]!,
        bytes: bytes + this.#vipBytes[index]!,
      });
    });
    return traffic;
  }

  /** Bytes of flows with clients of other regions, by VIP. */
  otherRegionBytes(): readonly { readonly vipId: VipId; readonly bytes: number }[] {
    const found: { vipId: VipId; bytes: number }[] = [];
    this.#vips.visit((index) => {
      if (this.#vips.keyWord(index, 1) === 0) return;
      found.push({ vipId: this.vipId(index), bytes: this.#vipBytes[index]! });
    });
    return found;
  }
}
