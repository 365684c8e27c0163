/**
 * Tables from which the kernel's program selects the DIP of a flow (`mux/kernel/bpf/balance.h`). They repeat the VIPs,
 * ports and Maglev tables of the pipeline, so both select the same DIP.
 *
 *     vips         hash of the address           -> id and slot of the VIP (`kernel-vips.ts`)
 *     ports        hash of VIP id and port       -> pool or DIP (`kernel-ports.ts`)
 *     pools        per pool                      -> index and size of its Maglev table
 *     maglev       per slot of these tables      -> member
 *     members      per member                    -> DIP and generations (`members.ts`)
 *
 * The kernel reads while this process writes, so the word that makes a record valid is written last. Packets whose
 * records do not fit these tables go to the pipeline.
 */
import { CANDIDATES_MAX } from "../../../lib/dataplane/candidates.js";
import { DISTRIBUTION_FIVE_TUPLE } from "../../../lib/dataplane/flow-hash.js";
import { MUX_BPF } from "../../../lib/dataplane/kernel-layouts.js";
import type { MuxNatItem, MuxRuleItem, MuxSnatItem } from "../../../lib/dataplane/mux-items.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import { KernelPorts, NO_OPTIONS } from "./kernel-ports.js";
import { KERNEL_LAYOUT, type KernelMemory } from "./kernel-memory.js";
import { KernelVips } from "./kernel-vips.js";
import type { Pool } from "../pool-table.js";
import { ENTRIES_PER_VIP, PORTS_PER_BUCKET, type TableSizes } from "../table-sizes.js";

const { RULE_PORT, NAT_PORT, SNAT_RANGE, DIP_SLOT } = MUX_BPF.enums.port_kind;
const { NO_TABLE, MAGLEV_TABLE, RESTING_MEMBERS } = MUX_BPF.enums.pool_table;
const { pool: POOL, shared: SHARED } = KERNEL_LAYOUT;

// `enum rule_flag` in `mux.h`.
const IS_MOVED = 1;
const DISPATCHES = 2;
const COUNTS = 4;
const STICKS = 8;

interface StoredRule {
  readonly item: MuxRuleItem;
  readonly idleClass: number;
  readonly ruleBit: number;
  isMoved: boolean;
  /** Null: the `pools` array had no room for the rule's pool. */
  readonly pool: StoredPool | null;
}

interface StoredPool {
  /** Index in `pools`. */
  readonly index: number;
  /** Number of rules that refer to the pool, plus one if `hasTable`. */
  uses: number;
  /** False for a pool that does not exist, or for which there was no room when it was added. */
  hasTable: boolean;
  /** Start index and length of the pool's Maglev table in the shared array `maglev`. */
  first: number;
  size: number;
  /** `DISPATCHES`, `COUNTS` and `STICKS`. Copied to the pool's rules, so offloaded flows need not read the pool. */
  flags: number;
  readonly rules: Set<StoredRule>;
}

export class KernelBalancer {
  readonly vips: KernelVips;
  readonly #ordered: KernelMemory["ordered"];
  readonly #shared: Int32Array;
  readonly #ports: KernelPorts;
  readonly #pools: Int32Array;
  readonly #maglev: Int32Array;
  readonly #stored = new Map<number, StoredPool>();
  readonly #rules = new Map<string, StoredRule>();
  readonly #freePools: number[] = [];
  #poolEnd = 0;
  /** Free parts of `maglev`: start indexes by size, and sizes by end index. A size is a prime or a power of two. */
  readonly #freeParts = new Map<number, Set<number>>();
  readonly #freeBefore = new Map<number, number>();
  #partEnd = 0;

  constructor(memory: KernelMemory) {
    this.#ordered = memory.ordered;
    this.#shared = new Int32Array(memory.shared);
    this.vips = new KernelVips(memory);
    this.#ports = new KernelPorts(memory);
    this.#pools = new Int32Array(memory.arrays.pools);
    this.#maglev = new Int32Array(memory.arrays.maglev);
  }

  /** Sets the key of the flow hash, 8 bytes. Null: the pipeline gets all packets. */
  setKey(key: Uint8Array | null): void {
    this.#ordered.store(this.#shared, SHARED.balances, 0);
    if (key === null) return;
    const view = new DataView(key.buffer, key.byteOffset, key.byteLength);
    this.#shared[SHARED.hash_key] = view.getInt32(0, true);
    this.#shared[SHARED.hash_key + 1] = view.getInt32(4, true);
    this.#ordered.store(this.#shared, SHARED.balances, 1);
  }

  get used(): Pick<TableSizes, "vipAddresses" | "portBuckets" | "pools" | "maglev"> {
    return {
      vipAddresses: this.vips.size * ENTRIES_PER_VIP,
      portBuckets: this.#ports.size / PORTS_PER_BUCKET,
      pools: this.#poolEnd,
      maglev: this.#partEnd,
    };
  }

  /** `remap` replaces the memory of the tables that change by a copy that the program does not read yet. */
  resize({ vipAddresses, portBuckets }: TableSizes, remap: () => void): void {
    this.#ports.resize(portBuckets, remap);
    this.vips.resize(vipAddresses);
  }

  // ---- ports ----

  /** `idleClass`: class of the rule's idle timeout. `isMoved`: see `RuleTable.isMoved`; `settleRule` clears it. */
  putRule(item: MuxRuleItem, idleClass: number, isMoved: boolean, ruleBit = 0): void {
    const rule = { item, idleClass, ruleBit, isMoved, pool: this.#use(item.poolId) };
    this.#write(rule);
    this.#forget(item);
    this.#rules.set(nameOf(item), rule);
    rule.pool?.rules.add(rule);
  }

  settleRule(vipId: number, protocol: number, port: number): void {
    const rule = this.#rules.get(nameOf({ vipId, protocol, port } as RuleKey));
    if (rule === undefined) return;
    rule.isMoved = false;
    this.#write(rule);
  }

  removeRule(item: RuleKey): void {
    this.#ports.remove(item.vipId, keyOf(RULE_PORT, item.protocol, item.port));
    this.#forget(item);
  }

  /** Writes the rule to the table of ports. Its flags must match `dispatches`, `counts` and `sticks` of `RuleTable`. */
  #write({ item, idleClass, ruleBit, isMoved, pool }: StoredRule): void {
    const { distribution = DISTRIBUTION_FIVE_TUPLE } = item;
    const hasAffinity = distribution !== DISTRIBUTION_FIVE_TUPLE;
    const allowed = (ruleBit === 0 ? 0 : DISPATCHES | (hasAffinity ? 0 : COUNTS)) | (hasAffinity ? STICKS : 0);
    const flags = ((pool?.flags ?? 0) & allowed) | (isMoved ? IS_MOVED : 0);
    const key = keyOf(RULE_PORT, item.protocol, item.port);
    this.#ports.put(item.vipId, key, pool?.index ?? NOT_FOUND, { distribution, idleClass, flags, ruleBit });
  }

  #forget(key: RuleKey): void {
    const rule = this.#rules.get(nameOf(key));
    this.#rules.delete(nameOf(key));
    if (rule?.pool?.rules.delete(rule) === true) this.#release(rule.item.poolId);
  }

  putNat({ vipId, protocol, port, dipId }: MuxNatItem, idleClass: number): void {
    this.#ports.put(vipId, keyOf(NAT_PORT, protocol, port), dipId, { ...NO_OPTIONS, idleClass });
  }

  removeNat({ vipId, protocol, port }: MuxNatItem): void {
    this.#ports.remove(vipId, keyOf(NAT_PORT, protocol, port));
  }

  putRange({ vipId, protocol, range, dipId }: MuxSnatItem): void {
    this.#ports.put(vipId, keyOf(SNAT_RANGE, protocol, range), dipId);
  }

  removeRange({ vipId, protocol, range }: MuxSnatItem): void {
    this.#ports.remove(vipId, keyOf(SNAT_RANGE, protocol, range));
  }

  putDip(dipId: number, slot: number): void {
    this.#ports.put(dipId, DIP_SLOT, slot);
  }

  removeDip(dipId: number): void {
    this.#ports.remove(dipId, DIP_SLOT);
  }

  // ---- pools ----

  /** Stores the Maglev table of a new or changed pool. If no member gets new flows, stores `Pool.resting` instead. */
  putPool(pool: Pick<Pool, "poolId" | "slots" | "members" | "resting" | "item">): void {
    const { poolId, slots, members, resting, item } = pool;
    // With an empty table the kernel would drop new flows. Without one it passes them to the pipeline to reject.
    if (slots.length === 0 && item?.rejects === true) {
      this.#removeTable(poolId);
      this.#setFlags(poolId, item);
      return;
    }
    const known = this.#stored.get(poolId);
    const stored = known?.hasTable === true ? known : this.#use(poolId);
    if (stored === null) return;
    stored.hasTable = true;
    this.#setFlags(poolId, item);
    const isResting = slots.length === 0;
    const size = isResting ? 2 ** Math.ceil(Math.log2(Math.max(1, resting.length))) : slots.length;
    const at = stored.index * POOL.words;
    if (size !== stored.size) {
      this.#ordered.store(this.#pools, at + POOL.table, NO_TABLE);
      this.#freePart(stored);
      this.#takePart(stored, size);
      if (stored.size === 0) return;
    }
    const maglev = this.#maglev;
    for (let slot = 0; slot < slots.length; slot++) maglev[stored.first + slot] = members[slots[slot]!]!; // in range
    maglev.set(resting, stored.first);
    this.#pools[at + POOL.id] = poolId;
    this.#pools[at + POOL.candidates] = Math.min(CANDIDATES_MAX, members.length);
    this.#pools[at + POOL.first] = stored.first;
    this.#pools[at + POOL.slots] = isResting ? resting.length : slots.length;
    this.#ordered.store(this.#pools, at + POOL.table, isResting ? RESTING_MEMBERS : MAGLEV_TABLE);
  }

  removePool(poolId: number): void {
    this.#removeTable(poolId);
    this.#setFlags(poolId, null);
  }

  #setFlags(poolId: number, item: Pool["item"]): void {
    const stored = this.#stored.get(poolId);
    const { dispatch, affinitySeconds } = item ?? {};
    const flags =
      (dispatch ? DISPATCHES : 0) | (dispatch?.leastConnections ? COUNTS : 0) | (affinitySeconds ? STICKS : 0);
    if (stored === undefined || stored.flags === flags) return;
    stored.flags = flags;
    for (const rule of stored.rules) this.#write(rule);
  }

  #removeTable(poolId: number): void {
    const stored = this.#stored.get(poolId);
    if (stored?.hasTable !== true) return;
    stored.hasTable = false;
    this.#pools[stored.index * POOL.words + POOL.table] = NO_TABLE;
    this.#freePart(stored);
    this.#release(poolId);
  }

  // ---- indexes ----

  #use(poolId: number): StoredPool | null {
    let stored = this.#stored.get(poolId);
    if (stored === undefined) {
      const isFull = this.#freePools.length === 0 && (this.#poolEnd + 1) * POOL.words > this.#pools.length;
      if (isFull) return null;
      const index = this.#freePools.pop() ?? this.#poolEnd++;
      stored = { index, uses: 0, hasTable: false, first: 0, size: 0, flags: 0, rules: new Set() };
      this.#stored.set(poolId, stored);
    }
    stored.uses++;
    return stored;
  }

  #release(poolId: number): void {
    const stored = this.#stored.get(poolId)!; // in use
    if (--stored.uses > 0) return;
    this.#stored.delete(poolId);
    this.#freePools.push(stored.index);
  }

  /** Allocates `size` slots of `maglev` for the pool. Leaves `stored.size` at 0 if there is no room. */
  #takePart(stored: StoredPool, size: number): void {
    const [free] = this.#freeParts.get(size) ?? [];
    if (free === undefined && this.#partEnd + size > this.#maglev.length) return;
    stored.first = free ?? this.#partEnd;
    stored.size = size;
    if (free === undefined) this.#partEnd += size;
    else this.#unlistPart(free, size);
  }

  /** Frees the pool's slots of `maglev`. Free parts at the end are trimmed, so that the array can shrink. */
  #freePart(stored: StoredPool): void {
    if (stored.size === 0) return;
    this.#freeParts.set(stored.size, (this.#freeParts.get(stored.size) ?? new Set()).add(stored.first));
    this.#freeBefore.set(stored.first + stored.size, stored.size);
    stored.size = 0;
    for (let size; (size = this.#freeBefore.get(this.#partEnd)) !== undefined;)
      this.#unlistPart((this.#partEnd -= size), size);
  }

  #unlistPart(first: number, size: number): void {
    this.#freeParts.get(size)?.delete(first);
    this.#freeBefore.delete(first + size);
  }
}

type RuleKey = Pick<MuxRuleItem, "vipId" | "protocol" | "port">;

const nameOf = ({ vipId, protocol, port }: RuleKey): string => `${vipId} ${protocol} ${port}`;

/** Returns a key of the table of ports. `number`: a port, or the number of a SNAT range. */
const keyOf = (kind: number, protocol: number, number: number): number => kind | (protocol << 16) | number;
