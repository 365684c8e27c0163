/** Flows of a host for operators, who can look them up, list them, and end them with resets to both ends. */
import type { FlowFilter, FlowRecord, Flows } from "../../../dataplane/contract.js";
import { PacketBatch } from "../../../dataplane/packet-batch.js";
import { NOT_FOUND } from "../../../dataplane/word-index.js";
import type { FiveTuple } from "../../../packet/five-tuple.js";
import { findEntry, natRecord } from "../explain.js";
import { END_OPERATOR } from "./flow-ends.js";
import type { HostParts } from "../host-parts.js";

/** Room for a reset: IPv6 and TCP headers without options take 60 bytes. */
const RESET_BYTES_MAX = 64;

/** See `FlowLife.abort`. */
type Abort = (entry: number, end: number, resets: PacketBatch) => void;

export class HostFlows implements Flows {
  readonly #parts: HostParts;
  readonly #abort: Abort;
  /** Resets of ended flows that have not left yet, and the next one of each batch. */
  readonly #due: { readonly resets: PacketBatch; next: number }[] = [];

  constructor(parts: HostParts, abort: Abort) {
    this.#parts = parts;
    this.#abort = abort;
  }

  lookUp(tuple: FiveTuple, nowMs: number, answer: (flow: FlowRecord | null) => void): void {
    const entry = findEntry(this.#parts, tuple);
    answer(entry === NOT_FOUND ? null : natRecord(this.#parts, entry, nowMs));
  }

  list(
    cursor: number,
    limit: number,
    nowMs: number,
    answer: (flows: readonly FlowRecord[], next: number | null) => void,
  ): void {
    const { nat } = this.#parts;
    const records: FlowRecord[] = [];
    let entry = cursor;
    for (; entry < nat.capacity && records.length < limit; entry++)
      if (nat.isLive(entry)) records.push(natRecord(this.#parts, entry, nowMs));
    answer(records, entry < nat.capacity ? entry : null);
  }

  reset({ vipId, dipId, protocol }: FlowFilter, answer: (count: number) => void): void {
    const { nat, counters, tables } = this.#parts;
    tables.beforeChange(); // the kernel may have begun connections, and forwarded acknowledgements
    const matching: number[] = [];
    for (let entry = 0; entry < nat.capacity; entry++) {
      if (!nat.isLive(entry) || nat.isClosed(entry)) continue;
      if (vipId !== undefined && vipId !== counters.vipId(nat.counter[entry]!)) continue; // the entry is live
      if (dipId !== undefined && dipId !== tables.dipId(nat.dipSlot(entry))) continue;
      if (protocol !== undefined && protocol !== nat.protocol(entry)) continue;
      matching.push(entry);
    }
    this.end(matching, END_OPERATOR);
    answer(matching.length);
  }

  /** Ends flows with resets to both ends. `end`: place in `FLOW_ENDS`. */
  end(entries: readonly number[], end: number): void {
    if (entries.length === 0) return;
    const count = 2 * entries.length;
    const resets = new PacketBatch({ packets: count, bytes: count * RESET_BYTES_MAX });
    for (const entry of entries) this.#abort(entry, end, resets);
    this.#due.push({ resets, next: 0 });
  }

  /** Sends the resets that fit. The others leave with the next ticks. */
  tick(out: PacketBatch): void {
    for (let due = this.#due[0]; due !== undefined; due = this.#due[0]) {
      for (; due.next < due.resets.count; due.next++)
        if (!out.append(due.resets.packet(due.next), due.resets.links[due.next])) return;
      this.#due.shift();
    }
  }
}
