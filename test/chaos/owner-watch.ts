/** [pure] Compares successive listings of SNAT port ranges: no range may change its owner without a rest. */
import type { OwnedPorts } from "../../cli/start/control/manager-api.js";
import { changedOwners } from "../../cli/start/ownership.js";

/** Listings that are further apart in ms cannot be compared: a released range may have rested in between. */
const COMPARABLE_MS = 100_000;

export class OwnerWatch {
  /** One line per range whose owner changed too early. */
  readonly changed: string[] = [];
  #last: { readonly blocks: readonly OwnedPorts[]; readonly askedMs: number } | null = null;

  /** `askedMs` and `answeredMs`: the state of the listing is from between them. */
  seen(blocks: readonly OwnedPorts[], askedMs: number, answeredMs: number): void {
    if (this.#last !== null && answeredMs - this.#last.askedMs < COMPARABLE_MS)
      this.changed.push(...changedOwners(this.#last.blocks, blocks));
    this.#last = { blocks, askedMs };
  }
}
