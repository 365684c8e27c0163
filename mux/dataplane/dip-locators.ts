/** The DIPs: dipId -> slot -> locator, the outer destination address. */
import type { DipId } from "../../lib/core/brands.js";
import type { TrafficCounter } from "../../lib/dataplane/contract.js";
import { RecordTable } from "../../lib/dataplane/record-table.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { isIpv4Words } from "../../lib/packet/address-words.js";
import type { AddressWords } from "../../lib/packet/ipv6.js";
import { tagOf } from "../../lib/packet/backend-tag.js";
import { IP_IN_IP } from "../../lib/packet/tunnel.js";
import type { TunnelPlan } from "../hosts/tunnel-plan.js";
import type { KernelTables } from "./offload/kernel-tables.js";

export class DipLocators {
  readonly #slots: RecordTable;
  /** Locator of each slot, four words. */
  readonly locators: Int32Array;
  /** 1 if the slot's locator is IPv6. */
  readonly isIpv6: Uint8Array;
  /** Formats of the tunnel that reach each slot's host, as `TunnelFormats`. */
  readonly formats: Uint8Array;
  /** Host of each slot; 0: unknown. */
  readonly hostIds: Int32Array;
  /** Tag that identifies the tenant of each slot's DIP; 0: unknown. */
  readonly tenantTags: Uint32Array;
  /** Packets and bytes that the pipeline sent to each slot. `traffic` adds those that the kernel forwarded. */
  readonly packets: Float64Array;
  readonly bytes: Float64Array;
  /** Incremented with every change. */
  generation = 0;
  tunnels: Pick<TunnelPlan, "ofHosts" | "ofOthers"> = { ofHosts: new Map(), ofOthers: IP_IN_IP };
  readonly #kernel: KernelTables | null;

  constructor(capacity: number, kernel: KernelTables | null = null) {
    this.#kernel = kernel;
    this.#slots = new RecordTable(capacity);
    this.locators = new Int32Array(capacity * 4);
    this.isIpv6 = new Uint8Array(capacity);
    this.formats = new Uint8Array(capacity);
    this.hostIds = new Int32Array(capacity);
    this.tenantTags = new Uint32Array(capacity);
    this.packets = new Float64Array(capacity);
    this.bytes = new Float64Array(capacity);
  }

  get size(): number {
    return this.#slots.size;
  }

  /** One more than the highest slot that has ever been used. */
  get end(): number {
    return this.#slots.end;
  }

  /** Returns the slot of a DIP, or `NOT_FOUND`. */
  find(dipId: number): number {
    return this.#slots.find(dipId);
  }

  dipId(slot: number): DipId {
    return this.#slots.keyWord(slot, 0) as DipId;
  }

  /** True if the DIPs in both slots have one locator. */
  haveSameLocator(slot: number, other: number): boolean {
    for (let word = 0; word < 4; word++)
      if (this.locators[slot * 4 + word] !== this.locators[other * 4 + word]) return false;
    return true;
  }

  /** Stores a DIP, and returns its slot. A DIP that moves to another host keeps its slot, so its flows follow it. */
  put(dipId: number, locator: Int32Array, hostId = 0, tenantTag = 0): number {
    const isNew = this.#slots.find(dipId) === NOT_FOUND;
    const slot = this.#slots.upsert(dipId);
    if (isNew) {
      // The kernel's counters continue from the slot's former DIP, so their current value is subtracted.
      this.packets[slot] = 0 - (this.#kernel?.dipPackets(slot) ?? 0);
      this.bytes[slot] = 0 - (this.#kernel?.dipBytes(slot) ?? 0);
    }
    this.locators.set(locator, slot * 4);
    this.hostIds[slot] = hostId;
    this.tenantTags[slot] = tenantTag;
    this.generation++;
    this.isIpv6[slot] = isIpv4Words(locator[0]!, locator[1]!, locator[2]!) ? 0 : 1;
    this.formats[slot] = this.#formatsOf(hostId);
    this.#kernel?.putDip(slot, locator, this.isIpv6[slot] === 1, this.formats[slot], tagOf(dipId));
    return slot;
  }

  /** Sets the formats of the tunnel. Open flows use them from their next packet on. Examines all slots. */
  useTunnels(plan: Pick<TunnelPlan, "ofHosts" | "ofOthers">): void {
    this.tunnels = plan;
    for (let slot = 0; slot < this.end; slot++) {
      if (!this.#slots.isUsed(slot)) continue;
      const formats = this.#formatsOf(this.hostIds[slot]!); // the slot is in use
      if (formats === this.formats[slot]) continue;
      this.formats[slot] = formats;
      this.#kernel?.setFormats(slot, formats);
    }
  }

  #formatsOf(hostId: number): number {
    return this.tunnels.ofHosts.get(hostId) ?? this.tunnels.ofOthers;
  }

  remove(dipId: number): void {
    const slot = this.#slots.find(dipId);
    if (slot === NOT_FOUND) return;
    this.#slots.remove(slot);
    this.generation++;
  }

  /** Calls `visit` for each DIP whose host is known. */
  visitHosts(visit: (hostId: number, slot: number) => void): void {
    for (let slot = 0; slot < this.end; slot++)
      if (this.#slots.isUsed(slot) && this.hostIds[slot] !== 0) visit(this.hostIds[slot]!, slot); // the slot is in use
  }

  /** Returns the slots of the DIPs with these locators. Scans the whole table. */
  slotsOf(locators: readonly AddressWords[]): readonly number[] {
    const wanted = new Set(locators.map((words) => words.join()));
    const slots: number[] = [];
    for (let slot = 0; slot < this.end && wanted.size > 0; slot++)
      if (this.#slots.isUsed(slot) && wanted.has(this.locators.subarray(slot * 4, slot * 4 + 4).join()))
        slots.push(slot);
    return slots;
  }

  traffic(): Map<DipId, TrafficCounter> {
    const traffic = new Map<DipId, TrafficCounter>();
    for (let slot = 0; slot < this.end; slot++) {
      if (!this.#slots.isUsed(slot)) continue;
      traffic.set(this.dipId(slot), {
        packets: this.packets[slot]! + (this.#kernel?.dipPackets(slot) ?? 0),
        bytes: this.bytes[slot]! + (this.#kernel?.dipBytes(slot) ?? 0),
      });
    }
    return traffic;
  }
}
