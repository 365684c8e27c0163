/**
 * Maps port DIPs to their backends. A pool with several members on one backend has a *port DIP* for each, with its own
 * endpoints, flows and counters (`HostDipItem.backendId`). The interface is looked up by the backend's DIP, and so are
 * the addresses and ports that the backend sees, which must be unique among the flows of all its DIPs.
 */
import type { DipId } from "../../../lib/core/brands.js";
import type { PacketBatch } from "../../../lib/dataplane/packet-batch.js";

export class PortDips {
  /** Slot of the backend's DIP, by the slot of each DIP. A DIP that is no port DIP maps to itself. */
  readonly backendSlots: Int32Array;
  /** Ids of backends by the ids of their port DIPs. */
  readonly backendIds = new Map<number, DipId>();

  constructor(dips: number) {
    this.backendSlots = Int32Array.from({ length: dips }, (_, slot) => slot);
  }

  backendOf(dipId: number): DipId {
    return this.backendIds.get(dipId) ?? (dipId as DipId);
  }

  isPortDip(slot: number): boolean {
    return this.backendSlots[slot] !== slot;
  }

  put(dipId: DipId, slot: number, backend: { readonly dipId: DipId; readonly slot: number }): void {
    this.backendIds.set(dipId, backend.dipId);
    this.backendSlots[slot] = backend.slot;
  }

  remove(dipId: DipId, slot: number): void {
    this.backendIds.delete(dipId);
    this.backendSlots[slot] = slot;
  }

  /** Sends the packets for port DIPs to the links of their backends. */
  relink({ links, count }: PacketBatch): void {
    if (this.backendIds.size > 0) for (let at = 0; at < count; at++) links[at] = this.backendOf(links[at]!); // at < count
  }
}
