/** Locators of this host's DIPs. Several DIPs may share one; `dip-choice.ts` then finds the DIP of a packet. */
import { RecordTable } from "../../../lib/dataplane/record-table.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";

export class LocatorTable {
  /** Locator of each DIP, by slot. */
  readonly bySlot: Int32Array;
  readonly #records: RecordTable;
  /** Slots of the DIPs of each record's locator, and the record of each slot. */
  readonly #slots: number[][] = [];
  readonly #recordOf: Int32Array;

  constructor(dips: number) {
    this.bySlot = new Int32Array(dips);
    this.#records = new RecordTable(dips);
    this.#recordOf = new Int32Array(dips);
  }

  /** Slot of the first DIP with this locator, or `NOT_FOUND`. */
  find(locator: number): number {
    const record = this.#records.find(locator);
    return record === NOT_FOUND ? NOT_FOUND : this.#slots[record]![0]!; // a record has a DIP
  }

  /** Returns the slots of all DIPs that share the locator of the DIP in `slot`, including `slot`. */
  sharers(slot: number): readonly number[] {
    return this.#slots[this.#recordOf[slot]!]!; // a slot in use
  }

  isShared(slot: number): boolean {
    return this.sharers(slot).length > 1;
  }

  /** True if both DIPs have the same locator. `other` may be `NOT_FOUND`. */
  isSame(slot: number, other: number): boolean {
    return other !== NOT_FOUND && this.bySlot[slot] === this.bySlot[other];
  }

  put(slot: number, locator: number): void {
    const record = this.#records.upsert(locator); // there is a record for each DIP
    this.bySlot[slot] = locator;
    this.#recordOf[slot] = record;
    (this.#slots[record] ??= []).push(slot);
  }

  remove(slot: number): void {
    const record = this.#recordOf[slot]!; // a slot in use
    this.#slots[record] = this.sharers(slot).filter((other) => other !== slot);
    if (this.#slots[record].length === 0) this.#records.remove(record);
  }
}
