/** MUXes that may send packets to this host. */
import type { IpAddress } from "../../../lib/core/brands.js";
import type { HostMuxItem } from "../../../lib/dataplane/host-items.js";
import { RecordTable } from "../../../lib/dataplane/record-table.js";
import { NOT_FOUND } from "../../../lib/dataplane/word-index.js";
import type { Addresses } from "./addresses.js";

export class MuxTable {
  readonly #addresses: Addresses;
  readonly #records: RecordTable;
  /** Number of items by address: a MUX that starts again has a new id and the same address. */
  readonly #count: Uint32Array;
  readonly #ids = new Set<number>();

  constructor(muxes: number, addresses: Addresses) {
    this.#addresses = addresses;
    this.#records = new RecordTable(2 * muxes); // an address of either family
    this.#count = new Uint32Array(2 * muxes);
  }

  has(address: number): boolean {
    return this.#records.find(address) !== NOT_FOUND;
  }

  hasId(muxId: number): boolean {
    return this.#ids.has(muxId);
  }

  addresses(): readonly number[] {
    const records = Array.from({ length: this.#records.capacity }, (_, record) => record);
    return records.filter((record) => this.#records.isUsed(record)).map((record) => this.#records.keyWord(record, 0));
  }

  put({ muxId, address, addressIpv6 }: HostMuxItem): void {
    this.#ids.add(muxId);
    this.#add(address);
    if (addressIpv6 !== undefined) this.#add(addressIpv6);
  }

  remove({ muxId, address, addressIpv6 }: HostMuxItem): void {
    this.#ids.delete(muxId);
    this.#take(address);
    if (addressIpv6 !== undefined) this.#take(addressIpv6);
  }

  #add(address: IpAddress): void {
    this.#count[this.#records.upsert(this.#addresses.take(address))]!++;
  }

  #take(address: IpAddress): void {
    const number = this.#addresses.find(address);
    const record = this.#records.find(number);
    if (--this.#count[record]! === 0) this.#records.remove(record);
    this.#addresses.release(number);
  }
}
