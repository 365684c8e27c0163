/**
 * The use of the arrays `loads` and `openings`, which only pools that dispatch need (`bpf/mux-dispatch.h`). It follows
 * from the records that the programs read. Until the arrays have grown, the pipeline gets the SYNs that need them.
 */
import { MUX_BPF } from "../../lib/dataplane/kernel-layouts.js";
import { KERNEL_LAYOUT, type KernelMemory } from "../dataplane/kernel-memory.js";
import type { ArraySizes, TableSizes } from "../dataplane/table-sizes.js";

const { pool: POOL, load: LOAD } = KERNEL_LAYOUT;
const { NO_TABLE } = MUX_BPF.enums.pool_table;
const { BY_OWNER, BY_CONNECTIONS } = MUX_BPF.enums.dispatch;

export class DispatchUse {
  readonly #pools: Int32Array;
  readonly #loads: Int32Array;

  constructor({ arrays }: KernelMemory) {
    this.#pools = new Int32Array(arrays.pools);
    this.#loads = new Int32Array(arrays.loads);
  }

  /** Returns the numbers of records in use. `pools`, `members`: slots from these on have never been used. */
  read({ pools, members }: Pick<TableSizes, "pools" | "members">): Pick<ArraySizes, "loads" | "openings"> {
    let dispatches = false;
    let counts = false;
    for (let at = 0; at < pools * POOL.words && !counts; at += POOL.words) {
      if (this.#pools[at + POOL.table] === NO_TABLE) continue;
      dispatches ||= this.#pools[at + POOL.dispatch] !== BY_OWNER;
      counts = this.#pools[at + POOL.dispatch] === BY_CONNECTIONS;
    }
    let loads = dispatches ? members : 0;
    while (loads > 0 && this.#loads[(loads - 1) * LOAD.words + LOAD.pool_id] === 0) loads--;
    return { loads, openings: counts ? MUX_BPF.maps.openings.entries : 0 };
  }
}
