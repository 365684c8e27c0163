/**
 * The VIPs that the kernel's program finds flooded (`mux/kernel/bpf/mux-floods.h`). The pipeline treats their new flows
 * as the program does: least connections rests, and while the flood lasts most get no entry.
 */
import type { VipId } from "../../lib/core/brands.js";
import type { KernelTables } from "./kernel-tables.js";
import type { VipTable } from "./vip-table.js";

/** Time in ms for which a VIP counts as flooded after the kernel has last found it so: `REST_MS` there. */
const REST_MS = 4_000;

export class Floods {
  readonly #vips: VipTable;
  readonly #kernel: KernelTables | null;
  /** Time at which each VIP was last found flooded, by its id. */
  readonly #foundAt = new Map<number, number>();
  #now = 0;
  #packetsBefore = 0;

  /** `kernel` null: no VIP is ever flooded. The quota of untrusted flows protects the pipeline. */
  constructor(vips: VipTable, kernel: KernelTables | null) {
    this.#vips = vips;
    this.#kernel = kernel;
  }

  get vipIds(): readonly VipId[] {
    return [...this.#foundAt.keys()] as VipId[];
  }

  /** True during a flood, and for `REST_MS` after it. */
  has(vipId: number): boolean {
    return this.#foundAt.size > 0 && this.#foundAt.has(vipId);
  }

  /** True while the flood lasts, unless the program leaves segments without an entry to a former process. */
  spares(vipId: number): boolean {
    return this.#foundAt.get(vipId) === this.#now && this.#kernel?.isDeferring !== true;
  }

  /** True if the program has a pending flow with these values. Only an entry would take precedence over it. */
  isPending(tableHash: number, hash: number, protocol: number): boolean {
    return this.#kernel?.pending.has(tableHash, hash, protocol) === true;
  }

  tick(now: number): void {
    this.#now = now;
    for (const [vipId, at] of this.#foundAt) if (((now - at) | 0) >= REST_MS) this.#foundAt.delete(vipId);
    const kernel = this.#kernel;
    if (kernel === null || kernel.floodedPackets === this.#packetsBefore) return;
    this.#packetsBefore = kernel.floodedPackets;
    for (let slot = 0; slot < this.#vips.end; slot++)
      if (this.#vips.isUsed(slot) && kernel.isFlooded(slot)) this.#foundAt.set(this.#vips.vipId(slot), now);
  }
}
