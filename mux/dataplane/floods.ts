/**
 * The VIPs that the kernel's program finds flooded (`mux/kernel/bpf/mux-floods.h`). Least connections rests for
 * them, and new flows that go to the owner of their slot get no entry, also in the pipeline.
 */
import type { VipId } from "../../lib/core/brands.js";
import type { KernelTables } from "./kernel-tables.js";
import type { VipTable } from "./vip-table.js";

/** Time in ms for which a VIP counts as flooded after the kernel has last found it so: `REST_MS` there. */
const HOLD_MS = 4_000;

export class Floods {
  readonly #vips: VipTable;
  readonly #kernel: KernelTables | null;
  /** End of each flood in ms, by VIP id. */
  readonly #ends = new Map<number, number>();
  #packetsBefore = 0;

  /** `kernel` null: no VIP is ever flooded. The quota of untrusted flows protects the pipeline. */
  constructor(vips: VipTable, kernel: KernelTables | null) {
    this.#vips = vips;
    this.#kernel = kernel;
  }

  get vipIds(): readonly VipId[] {
    return [...this.#ends.keys()] as VipId[];
  }

  has(vipId: number): boolean {
    return this.#ends.size > 0 && this.#ends.has(vipId);
  }

  /**
   * True if the program would not send a flow's next packets by the Maglev table: it has a young flow with these
   * values, or leaves unknown segments to a former process.
   */
  needsEntry(place: number, hash: number, protocol: number): boolean {
    return this.#kernel !== null && (this.#kernel.isDeferring || this.#kernel.young.has(place, hash, protocol));
  }

  tick(now: number): void {
    for (const [vipId, end] of this.#ends) if (((now - end) | 0) >= 0) this.#ends.delete(vipId);
    const kernel = this.#kernel;
    if (kernel === null || kernel.floodedPackets === this.#packetsBefore) return;
    this.#packetsBefore = kernel.floodedPackets;
    for (let slot = 0; slot < this.#vips.end; slot++)
      if (this.#vips.isUsed(slot) && kernel.isFlooded(slot))
        this.#ends.set(this.#vips.vipId(slot), (now + HOLD_MS) | 0);
  }
}
