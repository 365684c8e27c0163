/**
 * This host's carrier DIPs (`HostDipItem.memberId`). They have no interface: their packets leave to the wire, and
 * return from it. All backends are in the host's own network, so their flows share one space of inside tuples.
 */
import type { DipId } from "../../../lib/core/brands.js";
import { type PacketBatch, WIRE_LINK } from "../../../lib/dataplane/packet-batch.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";

export class CarrierDips {
  readonly #backendSlots: Int32Array;
  readonly #ids = new Set<number>();
  /** Slots of carrier DIPs by the backend's address number. Several ports or tenants may share an address. */
  readonly #slots = new Map<number, readonly number[]>();

  /** `backendSlots`: see `PortDips`. A carrier DIP is marked there with the array's length, an invalid slot. */
  constructor(backendSlots: Int32Array) {
    this.#backendSlots = backendSlots;
  }

  get size(): number {
    return this.#ids.size;
  }

  has(slot: number): boolean {
    return this.#backendSlots[slot] === this.#backendSlots.length;
  }

  /** Slot of the first carrier DIP with this address, or `NOT_FOUND`. */
  slotAt(address: number): number {
    return this.#slots.get(address)?.[0] ?? NOT_FOUND;
  }

  put(dipId: DipId, slot: number, address: number): void {
    this.#backendSlots[slot] = this.#backendSlots.length;
    this.#ids.add(dipId);
    this.#slots.set(address, [...(this.#slots.get(address) ?? []), slot]);
  }

  remove(dipId: DipId, slot: number, address: number): void {
    if (!this.#ids.delete(dipId)) return;
    this.#backendSlots[slot] = slot;
    const others = this.#slots.get(address)?.filter((other) => other !== slot) ?? [];
    if (others.length === 0) this.#slots.delete(address);
    else this.#slots.set(address, others);
  }

  /** Sends the packets for carrier DIPs to the wire. */
  relink({ links, count }: PacketBatch): void {
    for (let at = 0; at < count && this.#ids.size > 0; at++) if (this.#ids.has(links[at]!)) links[at] = WIRE_LINK;
  }
}
