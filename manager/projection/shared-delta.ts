/**
 * Newest delta of a view that several receivers follow. The leader sends it to all MUXes, one after the other: the next
 * one at the same position gets the same object, which the transport then encodes only once.
 */
import type { LogIndex } from "../../lib/core/brands.js";
import type { WireUpdate } from "../../lib/projection/item-codec.js";

/** Range of the log that a delta covers. */
interface Covered {
  readonly clusterEpoch: number;
  readonly after: LogIndex;
  readonly index: LogIndex;
}

export class SharedDelta {
  #newest: { readonly covered: Covered; readonly update: WireUpdate } | null = null;

  find({ clusterEpoch, after, index }: Covered): WireUpdate | null {
    const newest = this.#newest;
    if (newest === null) return null;
    const { covered, update } = newest;
    return covered.after === after && covered.index === index && covered.clusterEpoch === clusterEpoch ? update : null;
  }

  keep(covered: Covered, update: WireUpdate): void {
    this.#newest = { covered, update };
  }
}
