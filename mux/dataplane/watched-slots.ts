/**
 * VIPs and DIPs whose packets are captured, as slots of the tables. The kernel's program does not forward their flows,
 * so that all their packets pass the pipeline.
 */
import type { CaptureScope } from "../../lib/dataplane/capture/capture-scope.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { KernelTables } from "./offload/kernel-tables.js";
import type { MuxTables } from "./tables.js";

export class WatchedSlots {
  readonly #tables: MuxTables;
  readonly #kernel: KernelTables;
  #scopes: readonly CaptureScope[] = [];
  #vips: ReadonlySet<number> = new Set();
  #dips: ReadonlySet<number> = new Set();
  /** Generation of the tables in which the slots were looked up. */
  #generation = 0;

  constructor(tables: MuxTables, kernel: KernelTables) {
    this.#tables = tables;
    this.#kernel = kernel;
  }

  set(scopes: readonly CaptureScope[]): void {
    this.#scopes = scopes;
    this.#kernel.isCapturing = scopes.length > 0;
    this.#lookUp();
  }

  has(vipSlot: number, dipSlot: number): boolean {
    return this.#vips.has(vipSlot) || this.#dips.has(dipSlot);
  }

  /** Follows changes of the tables. */
  tick(): void {
    if (this.#scopes.length > 0 && this.#generation !== this.#tables.generation()) this.#lookUp();
  }

  #lookUp(): void {
    const { vips, dips } = this.#tables;
    this.#generation = this.#tables.generation();
    const slots = this.#scopes.map(({ vip }) => (vip === null ? NOT_FOUND : vips.find(vip[0], vip[1], vip[2], vip[3])));
    const [vipsBefore, dipsBefore] = [this.#vips, this.#dips];
    this.#vips = new Set(slots.filter((slot) => slot !== NOT_FOUND));
    this.#dips = new Set(dips.slotsOf(this.#scopes.flatMap(({ locators }) => locators)));
    for (const slot of [...vipsBefore, ...this.#vips]) this.#kernel.watchVip(slot, this.#vips.has(slot));
    for (const slot of [...dipsBefore, ...this.#dips]) this.#kernel.watchDip(slot, this.#dips.has(slot));
  }
}
