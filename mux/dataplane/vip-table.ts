/** VIPs by address, with their traffic and their drop thresholds for fair shares. */
import type { IpAddress, VipId } from "../../lib/core/brands.js";
import type { TrafficCounter } from "../../lib/dataplane/contract.js";
import { mixWords } from "../../lib/dataplane/flow-hash.js";
import { RecordTable } from "../../lib/dataplane/record-table.js";
import { NOT_FOUND, WordIndex } from "../../lib/dataplane/word-index.js";
import { formatWords } from "../../lib/packet/address-words.js";
import type { KernelTables } from "./offload/kernel-tables.js";

export class VipTable {
  readonly capacity: number;
  readonly #slots: RecordTable;
  readonly #byAddress: WordIndex;
  /** Weight of the VIP's tenant, at least 1. */
  readonly weights: Uint32Array;
  /** Tag that identifies the VIP's tenant; 0: unknown. */
  readonly tenantTags: Uint32Array;
  /**
   * Packets and bytes that the pipeline received. `packetsOf` and `bytesOf` add those that the kernel handled by
   * itself.
   */
  readonly packets: Float64Array;
  readonly bytes: Float64Array;
  /** The part of `packets` that had `URGENT_TAG`. */
  readonly urgentPackets: Float64Array;
  /**
   * Share of packets to drop for fairness: 0 is none, 0x7fff_ffff all. `setDropThreshold` sets it; the pipeline reads
   * it for every packet.
   */
  readonly dropThresholds: Int32Array;
  readonly #kernel: KernelTables | null;
  readonly #kernelPacketsBefore: Float64Array;

  constructor(capacity: number, kernel: KernelTables | null = null) {
    this.#kernel = kernel;
    this.capacity = capacity;
    this.#slots = new RecordTable(capacity);
    this.#byAddress = new WordIndex(capacity);
    this.weights = new Uint32Array(capacity);
    this.tenantTags = new Uint32Array(capacity);
    this.packets = new Float64Array(capacity);
    this.urgentPackets = new Float64Array(capacity);
    this.bytes = new Float64Array(capacity);
    this.#kernelPacketsBefore = new Float64Array(capacity);
    this.dropThresholds = new Int32Array(capacity);
  }

  get size(): number {
    return this.#slots.size;
  }

  /** One more than the highest slot that has ever been used. */
  get end(): number {
    return this.#slots.end;
  }

  /** Returns the slot of the VIP with this address, or `NOT_FOUND`. */
  find(word0: number, word1: number, word2: number, word3: number): number {
    return this.#byAddress.find(mixWords(word0, word1, word2, word3), word0, word1, word2, word3);
  }

  isUsed(slot: number): boolean {
    return this.#slots.isUsed(slot);
  }

  vipId(slot: number): VipId {
    return this.#slots.keyWord(slot, 0) as VipId;
  }

  findId(vipId: number): number {
    return this.#slots.find(vipId);
  }

  /** Returns the address of the VIP with this id; null: there is no such VIP. */
  wordsOf(vipId: number): readonly [number, number, number, number] | null {
    const slot = this.findId(vipId);
    const word = (at: number): number => this.#byAddress.keys[slot * 4 + at]!;
    return slot === NOT_FOUND ? null : [word(0), word(1), word(2), word(3)];
  }

  addressOf(vipId: number): IpAddress | null {
    const words = this.wordsOf(vipId);
    return words && formatWords(...words);
  }

  /** Stores a VIP. The caller has checked that there is room and that the address is unique. */
  put(vipId: number, address: Int32Array, weight: number, tenantTag = 0): void {
    const isNew = this.#slots.find(vipId) === NOT_FOUND;
    const slot = this.#slots.upsert(vipId);
    if (isNew) {
      // The kernel's counters continue from the slot's former VIP, so their current value is subtracted.
      this.packets[slot] = this.urgentPackets[slot] = 0;
      this.#kernelPacketsBefore[slot] = this.#kernel?.vipPackets(slot) ?? 0;
      this.bytes[slot] = 0 - (this.#kernel?.vipBytes(slot) ?? 0);
      this.setDropThreshold(slot, 0, true);
    }
    this.weights[slot] = Math.max(1, weight);
    this.tenantTags[slot] = tenantTag;
    const [a, b, c, d] = address as unknown as readonly [number, number, number, number];
    this.#byAddress.insert(slot, mixWords(a, b, c, d), a, b, c, d);
  }

  /** Removes the address only: the first step of a change or a removal. */
  unlinkAddress(vipId: number): void {
    const slot = this.#slots.find(vipId);
    if (slot === NOT_FOUND) return;
    this.#byAddress.remove(slot);
  }

  /** Removes the VIP: the second step of a removal. */
  remove(vipId: number): void {
    const slot = this.#slots.find(vipId);
    if (slot !== NOT_FOUND) this.#slots.remove(slot);
  }

  setDropThreshold(slot: number, threshold: number, isAlsoForKernel: boolean): void {
    if (this.dropThresholds[slot] === threshold) return;
    this.dropThresholds[slot] = threshold;
    if (isAlsoForKernel) this.#kernel?.setDrop(slot, threshold);
  }

  packetsOf(slot: number): number {
    return this.packets[slot]! + (this.#kernel?.vipPackets(slot) ?? 0) - this.#kernelPacketsBefore[slot]!;
  }

  bytesOf(slot: number): number {
    return this.bytes[slot]! + (this.#kernel?.vipBytes(slot) ?? 0);
  }

  traffic(): Map<VipId, TrafficCounter> {
    const traffic = new Map<VipId, TrafficCounter>();
    for (let slot = 0; slot < this.end; slot++) {
      if (!this.#slots.isUsed(slot)) continue;
      traffic.set(this.vipId(slot), { packets: this.packetsOf(slot), bytes: this.bytesOf(slot) });
    }
    return traffic;
  }
}
