/**
 * The contract of every data plane. The implementation in TypeScript is also the slow path of the one in the kernel. A
 * MUX and a Host Agent are two data planes with different items.
 *
 *     control plane --Tables.apply--> [ tables ]
 *     packets in ----- process ------> [ pipeline ] -----> packets out, or a drop with a named reason
 *                                        [ flows ]
 *     operators, control <---- Flows, Telemetry
 *
 * Invariants
 * (D1) Either all of a delta is in force or none of it, and after "in-force" every later packet is processed with it.
 * (D2) No change of tables removes the flows as a whole.
 * (D3) Processing a packet never throws. The packet is sent, held for a limited time, or counted under a drop reason.
 * (D4) Counters only grow.
 * (D5) The same deltas, packets and times produce the same output, byte for byte. There is no clock, and random numbers
 * come from a seeded generator.
 */
import type { DipId, LogIndex, VipId } from "../core/brands.js";
import type { FiveTuple } from "../packet/five-tuple.js";
import type { DropReason } from "./drop-reasons.js";
import type { PacketBatch } from "./packet-batch.js";

/** One step of a projection: the whole view, or changes to what is in force. */
export type TableDelta<Item, Change> =
  | { readonly kind: "snapshot"; readonly items: Iterable<Item> }
  | { readonly kind: "changes"; readonly changes: readonly Change[] };

/**
 * "full": a table has no room. "unsupported": this data plane cannot do what an item requires, for example an address
 * family. In both cases nothing has changed, and the former index is in force.
 */
export type ApplyResult = "in-force" | "full" | "unsupported";

export interface Tables<Item, Change> {
  /** Puts a delta in force as a whole, between two packets (D1). `index` never decreases. */
  apply(delta: TableDelta<Item, Change>, index: LogIndex): ApplyResult;
  /** Returns the index in force; 0: none. */
  index(): LogIndex;
  /** Returns the number of applied deltas. */
  generation(): number;
  /**
   * Returns the digest of the items in force, 16 hex digits. It equals the digest of the sender's view at the same
   * index, see `digest.ts`.
   */
  digest(): string;
  /** Returns the items in force, in no particular order. For snapshots, tests and display; costs O(items). */
  items(): Iterable<Item>;
}

export interface TopTalker {
  readonly vipId: VipId;
  readonly packetsPerSecond: number;
  /** Packets/s that the VIP may use; equal to its demand while nothing is dropped. */
  readonly share: number;
}

/** A flow in readable form. */
export interface FlowRecord {
  /** Five-tuple of the first packet. */
  readonly tuple: FiveTuple;
  readonly vipId: VipId;
  readonly dipId: DipId;
  /** "untrusted" or "trusted" in a MUX; the state of the NAT entry in an agent. */
  readonly state: string;
  readonly idleMs: number;
}

/** One end of a flow. */
export interface FlowSide {
  /** First byte of data, and last packet, in ms since 1970; null: there was none. */
  readonly firstByteAtMs: number | null;
  readonly lastPacketAtMs: number | null;
  readonly packets: number;
  /** Bytes of IP packets, with their headers. */
  readonly bytes: number;
  /** TCP segments that this side sent again. */
  readonly repeated: number;
  /** Length of the last packet that this side sent again; 0: none. */
  readonly repeatedBytes: number;
  /** Packets since the last one of the other side. */
  readonly unanswered: number;
  /** The side has sent a FIN. */
  readonly hasClosed: boolean;
}

export interface FlowFilter {
  readonly vipId?: VipId;
  readonly dipId?: DipId;
  readonly protocol?: number;
}

/**
 * Results are passed to callbacks, because a data plane in the kernel cannot return them at once. The one in TypeScript
 * calls back before the method returns. `nowMs` is on the same clock as in `PacketProcessor.process`.
 */
export interface Flows {
  lookUp(tuple: FiveTuple, nowMs: number, answer: (flow: FlowRecord | null) => void): void;
  /**
   * Lists up to `limit` flows from `cursor` on (0: from the start), and returns the next cursor, or null at the end.
   * Flows that exist during the whole listing are listed. Those that begin or end meanwhile may be missing. At a MUX,
   * any flow may be missing if the table is resized meanwhile.
   */
  list(
    cursor: number,
    limit: number,
    nowMs: number,
    answer: (flows: readonly FlowRecord[], next: number | null) => void,
  ): void;
  /** Ends flows that match every given field; an empty filter matches all. Returns their number. */
  reset(filter: FlowFilter, answer: (count: number) => void): void;
}

export interface TrafficCounter {
  readonly packets: number;
  readonly bytes: number;
}

/** Numbers since the start of the data plane. They only grow (D4), and are exact up to 2^53. */
export interface CounterTotals {
  readonly received: TrafficCounter;
  readonly sent: TrafficCounter;
  readonly drops: Readonly<Record<DropReason, number>>;
}

export interface CounterSnapshot extends CounterTotals {
  readonly vips: ReadonlyMap<VipId, TrafficCounter>;
  readonly dips: ReadonlyMap<DipId, TrafficCounter>;
}

/** Current values. */
export interface GaugeSnapshot {
  readonly flows: number;
  readonly flowCapacity: number;
  /** Entries in use by table or queue, for example "flows-trusted", "rules", "held-packets". */
  readonly entries: Readonly<Record<string, number>>;
  /** Capacity by table, only for tables of long-lived entries that a flood cannot fill. */
  readonly capacities: Readonly<Record<string, number>>;
}

export interface Telemetry {
  totals(): CounterTotals;
  /** Returns the totals and the counters per VIP and DIP. Takes 30 ms at a MUX with 100,000 DIPs. */
  counters(): CounterSnapshot;
  gauges(): GaugeSnapshot;
}

/** Processes packets. `batch` is only read. `out` gets the results, and belongs to the caller. */
export interface PacketProcessor {
  /** Processes every packet of `batch`, and appends 0..n packets to `out`. `nowMs` is monotonic, in milliseconds. */
  process(batch: PacketBatch, nowMs: number, out: PacketBatch): void;
  /**
   * Does what depends on time alone: ends timeouts and drops held packets. Call at least every 100 ms while
   * packets arrive, and every 400 ms otherwise. The work per call is limited.
   */
  tick(nowMs: number, out: PacketBatch): void;
}
