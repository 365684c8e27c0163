/**
 * Makes room in a crowded flow table by removing connections that their clients have closed. A MUX sees one direction
 * only, so such a connection may be half open, or its FIN may be forged. It therefore keeps its entry for the idle time
 * of its rule while the table has room, and in any case while its client still sends.
 */
import { CLOSED, type FlowTable, TRUSTED } from "./flow-table.js";

/** Share of the trusted quota above which closed connections are evicted. A resizable table grows earlier, at 2/3. */
const CROWDED = 3 / 4;
/** Idle time in ms after which a closed connection may be evicted. TCP has retransmitted a FIN five times by then. */
const QUIET_MS = 10_000;
/** Maximum number of entries that one `sweep` examines, which limits it to 1 to 2 ms. */
const EXAMINED_MAX = 8_192;

export class ClosedFlows {
  readonly #flows: FlowTable;
  #next = 0;

  constructor(flows: FlowTable) {
    this.#flows = flows;
  }

  /** Call it with every tick. */
  sweep(nowMs: number): void {
    const flows = this.#flows;
    const crowded = flows.quotaOf(TRUSTED) * CROWDED;
    for (let left = Math.min(flows.end, EXAMINED_MAX); left > 0 && flows.sizeOf(TRUSTED) > crowded; left--) {
      const entry = this.#next < flows.end ? this.#next : 0;
      this.#next = entry + 1;
      const isClosed = flows.isLive(entry) && flows.isTrusted(entry) && flows.has(entry, CLOSED);
      if (isClosed && flows.idleMs(entry, nowMs) >= QUIET_MS) flows.remove(entry);
    }
  }
}
