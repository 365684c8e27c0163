/**
 * The VIPs that the kernel's program finds flooded (`mux/kernel/bpf/mux-floods.h`). Their new flows follow the Maglev
 * table without an entry, also in the pipeline, and least connections rests for them.
 */
import type { VipId } from "../../lib/core/brands.js";
import type { KernelTables } from "./kernel-tables.js";
import type { VipTable } from "./vip-table.js";

/** Time in ms for which a VIP counts as flooded after the kernel has last found it so. It joins the waves of a flood. */
const HOLD_MS = 2_000;

export class Floods {
  readonly #vips: VipTable;
  readonly #kernel: KernelTables | null;
  /** End of each flood in ms, by VIP id. */
  readonly #ends = new Map<number, number>();
  #flowsBefore = 0;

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

  /** True if the program has a young flow with these values. Only an entry would take precedence over it. */
  isYoung(place: number, hash: number, protocol: number): boolean {
    return this.#kernel?.young.has(place, hash, protocol) === true;
  }

  tick(now: number): void {
    for (const [vipId, end] of this.#ends) if (((now - end) | 0) >= 0) this.#ends.delete(vipId);
    const kernel = this.#kernel;
    if (kernel === null || kernel.floodedFlows === this.#flowsBefore) return;
    this.#flowsBefore = kernel.floodedFlows;
    for (let slot = 0; slot < this.#vips.end; slot++)
      if (this.#vips.isUsed(slot) && kernel.isFlooded(slot))
        this.#ends.set(this.#vips.vipId(slot), (now + HOLD_MS) | 0);
  }
}
