/** Flows of a host for operators, who can look them up, list them, and end them with resets to both ends. */
import type { FlowFilter, FlowRecord, Flows } from "../../../lib/dataplane/contract.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import type { FiveTuple } from "../../../lib/packet/five-tuple.js";
import { findEntry, natRecord } from "./nat-lookup.js";
import type { HostParts } from "../host-parts.js";

export class HostFlows implements Flows {
  readonly #parts: HostParts;
  /** Ends the flow of a NAT entry, see `FlowLife.abort`. */
  readonly #abort: (entry: number) => void;

  constructor(parts: HostParts, abort: (entry: number) => void) {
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
    for (; entry < nat.end && records.length < limit; entry++)
      if (nat.isLive(entry)) records.push(natRecord(this.#parts, entry, nowMs));
    answer(records, entry < nat.end ? entry : null);
  }

  reset({ vipId, dipId, protocol }: FlowFilter, answer: (count: number) => void): void {
    const { nat, counters, tables } = this.#parts;
    tables.beforeChange(); // the kernel may have begun connections, and forwarded acknowledgements
    let count = 0;
    for (let entry = 0; entry < nat.end; entry++) {
      if (!nat.isLive(entry) || nat.isClosed(entry)) continue;
      if (vipId !== undefined && vipId !== counters.vipId(nat.counter[entry]!)) continue; // the entry is live
      if (dipId !== undefined && dipId !== tables.dipId(nat.dipSlot(entry))) continue;
      if (protocol !== undefined && protocol !== nat.protocol(entry)) continue;
      this.#abort(entry);
      count++;
    }
    answer(count);
  }
}
