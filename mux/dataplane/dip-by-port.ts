/**
 * Finds the DIP of a VIP's port: of a port of inbound NAT, or of a range of eight SNAT ports. Return traffic of SNAT
 * needs no flow state: every MUX has the same one record per range, so any MUX can forward a reply (Ananta §3.2.3).
 */
import { RecordTable } from "../../lib/dataplane/record-table.js";
import { NOT_FOUND } from "../../lib/dataplane/word-index.js";

export class DipByPort {
  readonly #records: RecordTable;
  readonly #dipId: Int32Array;
  readonly #shift: number;

  /** A range has 2 to the power of `shift` ports, and its number is port >> shift. */
  constructor(capacity: number, shift = 0) {
    this.#records = new RecordTable(capacity);
    this.#dipId = new Int32Array(capacity);
    this.#shift = shift;
  }

  get size(): number {
    return this.#records.size;
  }

  /** Returns the DIP of the port, or 0. */
  find(vipId: number, protocol: number, port: number): number {
    if (this.#records.size === 0) return 0;
    const record = this.#records.find(vipId, (protocol << 16) | (port >>> this.#shift));
    return record === NOT_FOUND ? 0 : this.#dipId[record]!;
  }

  put(vipId: number, protocol: number, range: number, dipId: number): void {
    this.#dipId[this.#records.upsert(vipId, (protocol << 16) | range)] = dipId;
  }

  remove(vipId: number, protocol: number, range: number): void {
    const record = this.#records.find(vipId, (protocol << 16) | range);
    if (record !== NOT_FOUND) this.#records.remove(record);
  }
}
