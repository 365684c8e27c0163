/**
 * Tracks the VIPs that the eBPF program finds flooded (`mux/kernel/bpf/mux-floods.h`). The pipeline treats their new
 * flows as the program does: least connections is suspended, and while the flood lasts most flows get no entry.
 */
import type { VipId } from "../../lib/core/brands.js";
import type { KernelTables } from "./offload/kernel-tables.js";
import type { VipTable } from "./vip-table.js";

/** Time in ms for which a VIP counts as flooded after the last sign of a flood. As `REST_MS` in `mux-floods.h`. */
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

  /** True if new flows may go without an entry: the VIP is flooded now, and `KernelTables.isDeferring` is false. */
  spares(vipId: number): boolean {
    return this.#foundAt.get(vipId) === this.#now && this.#kernel?.isDeferring !== true;
  }

  /** True if the eBPF program has this flow as a pending one. Only a flow entry would take precedence over that. */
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
