/**
 * VIPs and DIPs whose packets are captured, as slots of the tables. The kernel's program does not forward their flows,
 * so that all their packets pass the pipeline.
 */
import type { CaptureScope } from "../../lib/dataplane/capture/capture-scope.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import type { FlowInstaller } from "./flow-installer.js";
import type { MuxTables } from "./tables.js";

export class WatchedSlots {
  readonly #tables: MuxTables;
  readonly #known: FlowInstaller | null;
  #scopes: readonly CaptureScope[] = [];
  /** Generation of the tables in which the slots were looked up. */
  #generation = 0;

  constructor(tables: MuxTables, known: FlowInstaller | null) {
    this.#tables = tables;
    this.#known = known;
  }

  set(scopes: readonly CaptureScope[]): void {
    this.#scopes = scopes;
    this.#tables.balancer?.pause(scopes.length > 0); // the pipeline then gets all new flows
    this.#lookUp();
  }

  /** Follows changes of the tables. */
  tick(): void {
    if (this.#scopes.length > 0 && this.#generation !== this.#tables.generation()) this.#lookUp();
  }

  #lookUp(): void {
    this.#generation = this.#tables.generation();
    if (this.#known === null) return;
    if (this.#scopes.length === 0) {
      this.#known.watch(null);
      return;
    }
    const { vips, dips } = this.#tables;
    const vipSlots = this.#scopes.flatMap(({ vip }) =>
      vip === null ? [] : [vips.find(vip[0], vip[1], vip[2], vip[3])].filter((slot) => slot !== NOT_FOUND),
    );
    const locators = this.#scopes.flatMap(({ locators: own }) => own);
    this.#known.watch({ vips: new Set(vipSlots), dips: new Set(dips.slotsOf(locators)) });
  }
}
