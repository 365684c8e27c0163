/** Rules: (VIP, protocol, port) -> pool. An all-port rule has port 0, and protocol 0 if it is for all protocols. */
import { type Distribution, DISTRIBUTION_FIVE_TUPLE } from "../../lib/dataplane/flow-hash.js";
import type { MuxRuleItem } from "../../lib/dataplane/mux-items.js";
import { RecordTable } from "../../lib/dataplane/record-table.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";
import { PROTOCOL_TCP } from "../../lib/packet/ipv4.js";
import type { Pool, PoolTable } from "./pool-table.js";

/**
 * Time in ms that hosts get to report the connections of a rule's former pool to the MUXes. They normally need only
 * some ms (`lib/dataplane/pinned-flows.ts`).
 */
const REPORTED_MS = 1_000;

/** Number of rule bits of a pool. Further rules share them. */
export const RULE_BITS = 32;

export class RuleTable {
  readonly #records: RecordTable;
  readonly #pools: (Pool | null)[] = [];
  readonly #distributions: Uint8Array;
  /** Class of each rule's idle time in the flow table. */
  readonly idleClasses: Uint8Array;
  /** Number of each rule's bit in a member's `avoided` mask, 1 to `RULE_BITS`. 0: the rule never dispatches. */
  readonly ruleBits: Uint8Array;
  readonly #stays: Uint8Array;
  /**
   * Rules that have just got another pool or distribution, with the time in ms until which hosts may report their
   * connections. Null: the next tick sets that deadline.
   */
  readonly #moved = new Map<number, number | null>();

  constructor(capacity: number) {
    this.#records = new RecordTable(capacity);
    this.#distributions = new Uint8Array(capacity);
    this.idleClasses = new Uint8Array(capacity);
    this.ruleBits = new Uint8Array(capacity);
    this.#stays = new Uint8Array(capacity);
  }

  get size(): number {
    return this.#records.size;
  }

  /** Returns the rule with exactly this key, or `NOT_FOUND`. */
  find(vipId: number, protocol: number, port: number): number {
    return this.#records.find(vipId, (protocol << 16) | port);
  }

  pool(rule: number): Pool {
    return this.#pools[rule]!; // every rule in use names one
  }

  distribution(rule: number): Distribution {
    return this.#distributions[rule]! as Distribution;
  }

  /** True if the rule's connections may go to another member than the owner of their slot. */
  dispatches(rule: number): boolean {
    return this.ruleBits[rule] !== 0 && this.pool(rule).item?.dispatch !== undefined;
  }

  /** True if the rule's connections go to the member with the fewest (least connections). */
  counts(rule: number): boolean {
    if (this.pool(rule).item?.dispatch?.leastConnections !== true) return false;
    return this.ruleBits[rule] !== 0 && this.distribution(rule) === DISTRIBUTION_FIVE_TUPLE;
  }

  /** True if the rule's clients stay at their members when the pool changes (stick table). */
  sticks(rule: number): boolean {
    return this.pool(rule).item?.affinitySeconds !== undefined && this.distribution(rule) !== DISTRIBUTION_FIVE_TUPLE;
  }

  /** True if the rule's flows do not use FastPath. */
  staysOnMuxes(rule: number): boolean {
    return this.#stays[rule] === 1;
  }

  /** True for `REPORTED_MS` after the rule got another pool or distribution, while hosts report its connections. */
  isMoved(rule: number): boolean {
    return this.#moved.size > 0 && this.#moved.has(rule);
  }

  /** Call with every tick. `settled` gets each rule that is no longer moved. */
  tick(now: number, settled: (vipId: number, protocol: number, port: number) => void): void {
    for (const [rule, endMs] of this.#moved) {
      if (endMs === null) this.#moved.set(rule, (now + REPORTED_MS) | 0);
      else if (((now - endMs) | 0) >= 0) {
        this.#moved.delete(rule);
        const service = this.#records.keyWord(rule, 1);
        settled(this.#records.keyWord(rule, 0), service >>> 16, service & 0xffff);
      }
    }
  }

  /** Stores a rule, and returns it. */
  put(item: MuxRuleItem, pools: PoolTable, idleClass: number): number {
    const key = (item.protocol << 16) | item.port;
    const isNew = this.#records.find(item.vipId, key) === NOT_FOUND;
    const rule = this.#records.upsert(item.vipId, key);
    const pool = pools.use(item.poolId);
    const distribution = item.distribution ?? 0;
    if (!isNew) {
      if (pool !== this.pool(rule) || distribution !== this.distribution(rule)) this.#moved.set(rule, null);
      pools.release(this.pool(rule));
    }
    const hasRuleBit = item.protocol === PROTOCOL_TCP && item.port !== 0 && item.byHash !== true;
    if (pool !== this.#pools[rule] || hasRuleBit !== (this.ruleBits[rule] !== 0))
      this.ruleBits[rule] = hasRuleBit ? (pool.ruleBitsGiven++ % RULE_BITS) + 1 : 0;
    this.#pools[rule] = pool;
    this.#distributions[rule] = distribution;
    this.idleClasses[rule] = idleClass;
    this.#stays[rule] = item.fastpath === false ? 1 : 0;
    return rule;
  }

  remove(item: MuxRuleItem, pools: PoolTable): void {
    const rule = this.#records.find(item.vipId, (item.protocol << 16) | item.port);
    if (rule === NOT_FOUND) return;
    pools.release(this.pool(rule));
    this.#pools[rule] = null;
    this.#moved.delete(rule);
    this.#records.remove(rule);
  }
}
